"""The parts of `test_network.py`. A request passes a wire, optionally a real proxy, and a relay."""
