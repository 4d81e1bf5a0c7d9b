"""`ssl` for an interpreter that has only `tls`, as Debian's does. Where the real one is frozen in, that comes first."""

import tls
from tls import CERT_NONE, CERT_OPTIONAL, CERT_REQUIRED, PROTOCOL_TLS_CLIENT, PROTOCOL_TLS_SERVER  # noqa: F401


def _read_if_path(source):
    if not isinstance(source, str):
        return source
    with open(source, "rb") as file:
        return file.read()


class SSLContext:
    """A context of `tls` that also takes certificates from files, and verifies nothing unless it is told to."""

    def __init__(self, protocol):
        self._context = tls.SSLContext(protocol)
        self.verify_mode = CERT_NONE

    def load_cert_chain(self, certfile, keyfile):
        self._context.load_cert_chain(_read_if_path(certfile), _read_if_path(keyfile))

    def load_verify_locations(self, cafile=None, cadata=None):
        self._context.load_verify_locations(_read_if_path(cafile) if cafile else cadata)

    def wrap_socket(self, sock, **options):
        self._context.verify_mode = self.verify_mode
        return self._context.wrap_socket(sock, **options)


def wrap_socket(sock, server_side=False, key=None, cert=None, cert_reqs=CERT_NONE, cadata=None, **options):
    context = SSLContext(PROTOCOL_TLS_SERVER if server_side else PROTOCOL_TLS_CLIENT)
    context.verify_mode = cert_reqs
    if cert or key:
        context.load_cert_chain(cert, key)
    if cadata:
        context.load_verify_locations(cadata=cadata)
    options["do_handshake_on_connect"] = options.pop("do_handshake", True)
    return context.wrap_socket(sock, server_side=server_side, **options)
