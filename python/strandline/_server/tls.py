"""TLS for an `https://` address. Only such an address imports this, because some builds of Python lack `ssl`."""

from __future__ import annotations

import contextlib
import functools
import os
import socket
import ssl
import stat

from .._errors import Broken
from .signals import is_from_handler

UNTRUSTED = "to trust a private authority, name its certificate in SSL_CERT_FILE, or add it to ca_file="
# The remedies for the codes of OpenSSL, which `x509_vfy.h` lists.
REMEDIES = {
    (2, 7, 18, 19, 20, 21): UNTRUSTED,
    (9, 10): "renew the certificate of the server or its authority, or correct the clock of this machine",
    (62, 64): "use a name of the certificate in the address",
}
OTHER_REMEDY = "issue the certificate of the server or its authority again, without this fault"
CA_FILE_BYTES_MAX = 16 << 20


def wrapped(plain: socket.socket, host: str, ca_file: str | None) -> ssl.SSLSocket:
    """Returns a socket that still needs `shake_hands`."""
    return context_of(ca_file).wrap_socket(plain, server_hostname=host, do_handshake_on_connect=False)


def context_of(ca_file: str | None) -> ssl.SSLContext:
    """Reads the file each time, so that a change needs no restart."""
    if ca_file is None:
        return _context(os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR"), ssl.SSLContext)

    try:
        # A pipe could be read only once, and a device may never end.
        found = os.stat(ca_file)
        if not stat.S_ISREG(found.st_mode):
            raise _unusable(ca_file, "is not a regular file")
        if found.st_size > CA_FILE_BYTES_MAX:
            raise _unusable(ca_file, "is longer than 16 MiB")
        with open(ca_file, "rb") as file:
            # The comments of a bundle can have other characters, which `ssl` would refuse.
            pem = file.read().decode("ascii", errors="ignore")
    except OSError as error:
        if is_from_handler(error):
            raise
        raise _unusable(ca_file, f"cannot be read ({error.strerror})") from None

    # Without any text, `ssl` would trust the authorities of the system.
    if pem:
        with contextlib.suppress(ssl.SSLError):
            return _context_with(pem, ssl.SSLContext)
    raise _unusable(ca_file, "has no complete certificates")


def _unusable(ca_file: str, fault: str) -> Broken:
    return Broken(f"ca_file names {ca_file!r}, which {fault}; name the PEM file of the authority", is_lasting=True)


@functools.lru_cache(maxsize=8)
def _context_with(pem: str, _kind: type) -> ssl.SSLContext:
    return _trusting_intermediates(ssl.create_default_context(cadata=pem))


def _trusting_intermediates(context: ssl.SSLContext) -> ssl.SSLContext:
    """Lets a trusted authority count even if it is not a root, as in Rust, and in Python since 3.13."""
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def shake_hands(secure: ssl.SSLSocket) -> None:
    """Verifies the server. Raises `Broken` with a remedy if another attempt would fail too."""
    try:
        secure.do_handshake()
    except ssl.SSLCertVerificationError as error:
        fitting = (remedy for codes, remedy in REMEDIES.items() if error.verify_code in codes)
        remedy = next(fitting, OTHER_REMEDY)
        raise Broken(f"no TLS connection is possible: {error.verify_message}; {remedy}", is_lasting=True) from None
    except ssl.SSLError as error:
        if type(error) is not ssl.SSLError or any(word in str(error) for word in ("EOF", "INTERNAL_ERROR")):
            raise Broken(f"the connection failed: {error}") from None
        remedy = "check the port, or use http:// if the server has no TLS"
        raise Broken(f"no TLS connection is possible: {error}; {remedy}", is_lasting=True) from None


@functools.lru_cache(maxsize=1)
def _context(file: str | None, _folder: str | None, _kind: type) -> ssl.SSLContext:
    """Loading the authorities takes a while. The arguments only renew the result, also after gevent patches `ssl`."""
    # The authorities of the system can remain, and would hide this mistake behind an unknown issuer.
    if file and not os.access(file, os.R_OK):
        raise Broken(f"SSL_CERT_FILE names {file!r}, which cannot be read; correct it", is_lasting=True)
    return _trusting_intermediates(ssl.create_default_context())
