"""A journal in a directory, which this process or another one owns."""
