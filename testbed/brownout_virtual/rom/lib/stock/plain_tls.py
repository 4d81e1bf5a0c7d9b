"""`tls` without encryption, since the lab's broker cannot have the certificate that a program expects."""

from . import use

PROTOCOL_TLS_CLIENT, PROTOCOL_TLS_SERVER = 0, 1
CERT_NONE, CERT_OPTIONAL, CERT_REQUIRED = 0, 1, 2


class SSLContext:
    def __init__(self, protocol):
        self.verify_mode = CERT_REQUIRED

    def load_cert_chain(self, certificate, key):
        """Does nothing."""

    def load_verify_locations(self, certificates):
        """Does nothing."""

    def set_ciphers(self, ciphers):
        """Does nothing."""

    def wrap_socket(self, connection, **options):
        use("TLS without encryption")
        return connection
