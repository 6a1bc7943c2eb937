"""TLS for an `https://` address. Only such an address imports this, because some builds of Python lack `ssl`."""

from __future__ import annotations

import functools
import os
import socket
import ssl

from .._errors import Broken

# The codes of OpenSSL for a certificate that does not have the name or the number of the host.
WRONG_NAME = 62, 64


def secured(plain: socket.socket, host: str) -> socket.socket:
    """Verifies the server. Raises `Broken` with a remedy if another attempt would fail too."""
    context = _context(os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR"), ssl.SSLContext)
    try:
        return context.wrap_socket(plain, server_hostname=host)
    except ssl.SSLCertVerificationError as error:
        remedy = "to trust a private authority, name its certificate in SSL_CERT_FILE"
        if error.verify_code in WRONG_NAME:
            remedy = "use a name of the certificate in the address"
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
    return ssl.create_default_context()
