"""Names with several addresses, and programs that change what sockets do."""

import contextlib
import functools
import signal
import socket
import threading

import pytest

import strandline
from strandline._server.signals import is_from_handler

EVENT = strandline.Event("sold", "/shop")


@contextlib.contextmanager
def silent_port(accepts):
    """Once the queue of a listener is full, the system drops further attempts to connect."""
    with socket.create_server(("127.0.0.1", 0), backlog=8 if accepts else 0) as listener:
        address = listener.getsockname()
        with socket.create_connection(address):
            yield address[1]


def resolve_to(monkeypatch, ports):
    def resolve(*_):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port)) for port in ports]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)


@pytest.mark.parametrize("accepts", [False, True], ids=["filtered", "frozen"])
def test_a_call_passes_a_silent_address_of_a_name(alone, monkeypatch, caplog, accepts):
    port = int(alone.address.rpartition(":")[2])
    with silent_port(accepts) as silent, strandline.open(f"http://localhost:{port}") as journal:
        resolve_to(monkeypatch, [silent, port])
        assert journal.append(EVENT) == range(1, 2)
    assert ("trying again" in caplog.text) == accepts


def test_a_resolver_that_hangs_does_not_outlast_the_timeout(monkeypatch):
    is_over = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: is_over.wait() and [])
    with strandline.open("http://localhost", timeout=1) as journal, pytest.raises(strandline.Unavailable):
        journal.append(EVENT)
    is_over.set()


@pytest.mark.parametrize("method", ["connect", "send", "recv"])
def test_the_error_of_a_wrapped_socket_is_only_a_failed_attempt(alone, monkeypatch, method):
    original = getattr(socket.socket, method)
    errors = [ConnectionResetError()]

    def wrapper(*arguments):
        if errors:
            raise errors.pop()
        return original(*arguments)

    with strandline.open(alone.address) as journal:
        monkeypatch.setattr(socket.socket, method, wrapper)
        assert journal.append(EVENT) == range(1, 2)
    assert not errors


def expire(*_):
    signal.signal(signal.SIGUSR1, signal.SIG_DFL)
    raise TimeoutError


def expire_without_arguments(number, frame):
    del number, frame
    raise TimeoutError


@pytest.mark.parametrize("handler", [expire, functools.partial(expire, "job"), expire_without_arguments])
def test_the_error_of_a_signal_handler_is_not_that_of_a_socket(handler):
    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(TimeoutError) as raised:
            signal.raise_signal(signal.SIGUSR1)
        assert is_from_handler(raised.value)
    finally:
        signal.signal(signal.SIGUSR1, before)
