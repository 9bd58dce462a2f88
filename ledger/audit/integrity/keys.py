"""Manage the Ed25519 keys that sign checkpoints of the event log.

In the key folder, ``NAME.key`` is a private key (PKCS 8 PEM, mode 0600), and ``NAME.pub`` is the matching public key.
Each checkpoint is signed with all private keys in the folder.

To rotate keys, create a new key, give its public key to the auditors, and then retire the old key.
"""

import os
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from ledger.core.decoding import UndecodableTextError, read_text_file
from ledger.core.errors import ConfigurationError, ConflictError, NotFoundError
from ledger.core.paths import exists
from ledger.plan.files import translate_write_errors, write_durably

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_PUBLIC_KEY = re.compile(rf"({_NAME.pattern}):([0-9a-f]{{64}})")
_LIST_KEYS = "list the keys with `apply-ledger checkpoint key list`"


@dataclass(frozen=True, slots=True)
class PublicKey:
    """A named public key. Its text form is ``NAME:HEX``."""

    name: str
    data: bytes

    def __str__(self) -> str:
        return f"{self.name}:{self.data.hex()}"

    @classmethod
    def parse(cls, text: str, *, subject: str = "A public key") -> Self:
        """Parse the text form of a key, or raise a ``ConfigurationError`` about ``subject``."""
        match = _PUBLIC_KEY.fullmatch(text.strip())
        if match is None:
            # The text is not quoted, because it could be a private key that was passed by mistake.
            raise ConfigurationError(
                f"{subject} must have the form NAME:HEX, with 64 hexadecimal digits.",
                next_action="use the output of `apply-ledger checkpoint key public`",
            )
        return cls(match[1], bytes.fromhex(match[2]))

    def has_signed(self, message: bytes, signature: bytes) -> bool:
        """Return whether ``signature`` is this key's signature of ``message``."""
        try:
            Ed25519PublicKey.from_public_bytes(self.data).verify(signature, message)
        except InvalidSignature:
            return False
        return True


def load_public_key(text_or_path: str) -> PublicKey:
    """Return a key that is given as ``NAME:HEX`` or as the path of a file. Raise ``ConfigurationError`` if invalid."""
    # The error for a missing file quotes its path, so a truncated or private key must not be treated as a path.
    if re.fullmatch(rf"{_NAME.pattern}:\w*", text_or_path) or "PRIVATE KEY" in text_or_path:
        return PublicKey.parse(text_or_path)
    return _read_public_key(Path(text_or_path))


@dataclass(frozen=True, slots=True)
class KeyFolder:
    """A folder of keys. Any method raises ``ConfigurationError`` for a name or a key file that cannot be used."""

    path: Path

    def create(self, name: str) -> PublicKey:
        """Generate a key pair and return its public key. Raise ``ConflictError`` if the name has been used before."""
        public_path, private_path = self._get_path(name, ".pub"), self._get_path(name, ".key")
        if any(key.name == name for key in self.list_keys()):
            raise ConflictError(
                f"A key named {name!r} already exists in {self.path}.",
                next_action="choose another name, for example one that includes the year",
            )
        private_key = Ed25519PrivateKey.generate()
        with translate_write_errors(private_path):
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            # Set the mode on creation, so that the key is never readable by other users.
            private_path.touch(mode=0o600, exist_ok=False)
            with private_path.open("wb") as file:
                file.write(private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
                file.flush()
                os.fsync(file.fileno())
        public_key = PublicKey(name, private_key.public_key().public_bytes_raw())
        write_durably(public_path, f"{public_key}\n".encode())
        return public_key

    def list_keys(self) -> list[PublicKey]:
        """Return the public keys sorted by name, including retired ones."""
        try:
            paths = sorted(self.path.iterdir())
        except FileNotFoundError:
            return []
        except OSError as exc:
            raise ConfigurationError(
                f"Cannot read the key folder {self.path}: {exc.strerror}.",
                next_action="correct the folder's permissions, or the checkpoint_keys setting",
            ) from exc
        return [_read_public_key(path) for path in paths if path.suffix == ".pub"]

    def list_active_keys(self) -> list[PublicKey]:
        """Return the keys that sign new checkpoints, sorted by name."""
        return [key for key in self.list_keys() if self.is_active(key)]

    def get_key(self, name: str) -> PublicKey:
        """Return one public key, or raise ``NotFoundError``."""
        path = self._get_path(name, ".pub")
        key = _read_public_key(path) if exists(path) else None
        if key is None or key.name != name:  # Retiring a copied file must not delete the key that it was copied from.
            raise NotFoundError(f"There is no key named {name!r} in {self.path}.", next_action=_LIST_KEYS)
        return key

    def is_active(self, key: PublicKey) -> bool:
        """Return whether the folder has the private half of a key."""
        return exists(self._get_path(key.name, ".key"))

    def retire(self, key: PublicKey) -> None:
        """Delete the private half of a key. The public half stays, so that old checkpoints can still be verified."""
        path = self._get_path(key.name, ".key")
        with translate_write_errors(path):
            path.unlink(missing_ok=True)

    def load_private_keys(self) -> dict[PublicKey, Ed25519PrivateKey]:
        """Return the private half of each active key. Raise ``ConfigurationError`` if there is none."""
        private_keys = {key: self._load_private_key(key) for key in self.list_active_keys()}
        if not private_keys:
            raise ConfigurationError(
                f"There is no signing key in {self.path}.",
                next_action="create a key with `apply-ledger checkpoint key new NAME`",
            )
        return private_keys

    def _load_private_key(self, public_key: PublicKey) -> Ed25519PrivateKey:
        path = self._get_path(public_key.name, ".key")
        pem = _read_key_file(path)
        if path.stat().st_mode & 0o077:
            raise ConfigurationError(f"Other users can access the key {path}.", next_action=f"run `chmod 600 {path}`")
        try:
            key = load_pem_private_key(pem.encode(), password=None)
        except ValueError, TypeError, UnsupportedAlgorithm:
            key = None
        if not isinstance(key, Ed25519PrivateKey) or key.public_key().public_bytes_raw() != public_key.data:
            raise ConfigurationError(
                f"The file {path} is not the unencrypted private half of the key {public_key.name!r}.",
                next_action="restore the file, or retire the key and create a new one",
            )
        return key

    def _get_path(self, name: str, suffix: str) -> Path:
        if not _NAME.fullmatch(name):
            raise ConfigurationError(
                f"The key name {name!r} is invalid.", next_action="use up to 64 letters, digits, '.', '-' and '_'"
            )
        return self.path / f"{name}{suffix}"


def _read_public_key(path: Path) -> PublicKey:
    return PublicKey.parse(_read_key_file(path), subject=f"The public key in {path}")


def _read_key_file(path: Path) -> str:
    try:
        return read_text_file(path)
    except UndecodableTextError as exc:
        raise ConfigurationError(f"Cannot read the key file {path}: {exc}.", next_action="restore the file") from exc
    except OSError as exc:
        raise ConfigurationError(f"Cannot read the key file {path}: {exc.strerror}.", next_action=_LIST_KEYS) from exc
