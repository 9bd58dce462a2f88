"""Issue single certificates, with the flaws of form that private authorities often have."""

import ipaddress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat


class Issued(NamedTuple):
    name: x509.Name
    key: ec.EllipticCurvePrivateKey


def issue(path: Path, signer: Issued | None = None, *, address: str | None = None, days: int = 1) -> Issued:
    """Write a certificate to a ``.pem`` file, and its key beside it. Without an ``address``, it is an authority's.

    It has neither key identifiers nor a key usage, and its basic constraints are not critical. It expires in ``days``,
    which can be negative.
    """
    issued = Issued(x509.Name.from_rfc4514_string(f"CN={path.stem}"), ec.generate_private_key(ec.SECP256R1()))
    signer = signer or issued
    now = datetime.now(UTC)
    builder = x509.CertificateBuilder(
        issuer_name=signer.name,
        subject_name=issued.name,
        public_key=issued.key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now - timedelta(days=2),
        not_valid_after=now + timedelta(days=days),
    )
    builder = builder.add_extension(x509.BasicConstraints(ca=address is None, path_length=None), critical=False)
    if address is not None:
        names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address))])
        builder = builder.add_extension(names, critical=False)
    path.write_bytes(builder.sign(signer.key, hashes.SHA256()).public_bytes(Encoding.PEM))
    path.with_suffix(".key").write_bytes(issued.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    return issued
