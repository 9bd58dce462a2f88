"""A private certificate authority, and a front end that puts a plain server behind mutual TLS."""

import ipaddress
import select
import socket
import socketserver
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

CA_KEY_USAGE = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)


def write_certificates(folder: Path, *, authority: str = "ca", client_days: int = 1) -> None:
    """Write ``ca``, and ``server`` and ``client`` that it has signed, each as a ``.pem`` and a ``.key`` file.

    ``authority`` is the name in the first of them. The client's expires in ``client_days``, which can be negative.
    """
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("ca", "server", "client")}
    now = datetime.now(UTC)
    for name, key in keys.items():
        builder = x509.CertificateBuilder(
            issuer_name=x509.Name.from_rfc4514_string(f"CN={authority}"),
            subject_name=x509.Name.from_rfc4514_string(f"CN={authority if name == 'ca' else name}"),
            public_key=key.public_key(),
            serial_number=x509.random_serial_number(),
            not_valid_before=now - timedelta(days=2),
            not_valid_after=now + timedelta(days=client_days if name == "client" else 1),
        )
        address = x509.IPAddress(ipaddress.ip_address("127.0.0.1"))
        builder = builder.add_extension(x509.BasicConstraints(ca=name == "ca", path_length=None), critical=True)
        builder = builder.add_extension(x509.SubjectAlternativeName([address]), critical=False)
        subject_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        authority_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(keys["ca"].public_key())
        builder = builder.add_extension(subject_id, critical=False)
        builder = builder.add_extension(authority_id, critical=False)
        if name == "ca":
            builder = builder.add_extension(CA_KEY_USAGE, critical=True)
        (folder / f"{name}.pem").write_bytes(builder.sign(keys["ca"], hashes.SHA256()).public_bytes(Encoding.PEM))
        (folder / f"{name}.key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


@contextmanager
def serve_tls(server_url: str, folder: Path, *, verify_client: bool = True) -> Iterator[str]:
    """Yield an HTTPS address for a plain server, with the certificates in ``folder``."""
    target = httpx.URL(server_url)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "server.pem", folder / "server.key")
    context.load_verify_locations(folder / "ca.pem")
    context.verify_mode = ssl.CERT_REQUIRED if verify_client else ssl.CERT_NONE

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            client = context.wrap_socket(self.request, server_side=True, do_handshake_on_connect=False)
            with suppress(OSError), client:
                try:
                    client.do_handshake()
                except ssl.SSLError:
                    while socket.socket.recv(client, 65536):  # Closing with unread data could discard the alert.
                        pass
                    return
                with socket.create_connection((target.host, target.port)) as upstream:
                    _relay(client, upstream)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"https://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def _relay(client: socket.socket, upstream: socket.socket) -> None:
    peers = {client: upstream, upstream: client}
    while True:
        for side in select.select(list(peers), [], [])[0]:
            data = side.recv(65536)  # More than a TLS record, so nothing stays in OpenSSL's buffer.
            if not data:
                return
            peers[side].sendall(data)
