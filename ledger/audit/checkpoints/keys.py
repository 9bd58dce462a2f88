"""The folder of checkpoint keys.

``NAME.key`` is a private key (PKCS 8 PEM, mode 0600) and ``NAME.pub`` its public key in C2SP format. Every private key
signs each checkpoint. To rotate keys, create a new one, let both sign until auditors have it, then retire the old one.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.audit.checkpoints.signed_note import SigningKey, VerifyingKey, parse_verifying_key, validate_key_name
from ledger.audit.model.errors import AlreadyExistsError, CannotSignError, KeyUnreadableError
from ledger.plan.files import sync_directory, translate_write_errors, write_durably

_PRIVATE, _PUBLIC = ".key", ".pub"
_MAX_KEY_BYTES = 16 * 1024


@dataclass(frozen=True, slots=True)
class KnownKey:
    """A public key. ``signs`` is True if the folder also contains its private key."""

    key: VerifyingKey
    signs: bool


@dataclass(frozen=True, slots=True)
class KeyFolder:
    """A folder of keys, created together with the first key."""

    path: Path

    def create(self, name: str) -> VerifyingKey:
        """Generate a key pair and return its public key.

        Raises:
            AlreadyExistsError: The name is in use. Names are never reused.
            KeyUnreadableError: The name is invalid.
            PlanWriteFailedError: The files cannot be written.
        """
        validate_key_name(name)
        with translate_write_errors(self.path):
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        if self._get_path(name, _PUBLIC).exists() or self._get_path(name, _PRIVATE).exists():
            raise AlreadyExistsError(
                f"A key named {name!r} already exists in {self.path}.",
                checked=f"the key {name!r} in {self.path}",
                expected="an unused name",
                found="an active or retired key",
                next_action="choose another name, for example one that includes the year",
            )
        key = SigningKey(name, Ed25519PrivateKey.generate())
        pem = key.private.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        self._write_private(name, pem)
        write_durably(self._get_path(name, _PUBLIC), f"{key.public.to_text()}\n".encode(), replace=False)
        return key.public

    def list_keys(self) -> list[KnownKey]:
        """Return all keys, sorted by name.

        Raises:
            KeyUnreadableError: A key file is invalid.
        """
        names = sorted(path.name.removesuffix(_PUBLIC) for path in self._list_files() if path.name.endswith(_PUBLIC))
        return [KnownKey(self.load_public_key(name), self._get_path(name, _PRIVATE).exists()) for name in names]

    def load_public_key(self, name: str) -> VerifyingKey:
        """Return one public key.

        Raises:
            KeyUnreadableError: Its file is missing or invalid.
        """
        return parse_verifying_key(self._read(validate_key_name(name), _PUBLIC).decode("utf-8", errors="replace"))

    def load_public_keys(self) -> list[VerifyingKey]:
        """Return all public keys, including retired ones."""
        return [entry.key for entry in self.list_keys()]

    def load_signing_keys(self) -> list[SigningKey]:
        """Return all private keys.

        Raises:
            CannotSignError: The folder has no private key.
            KeyUnreadableError: A key is invalid, does not match its public key, or is accessible to other users.
        """
        keys = [self._load_private_key(entry.key) for entry in self.list_keys() if entry.signs]
        if not keys:
            raise CannotSignError(
                f"There is no signing key in {self.path}.",
                checked=f"the private keys in {self.path}",
                expected="at least one key",
                found="none",
                next_action="create one with `apply-ledger checkpoint key new NAME`",
            )
        return keys

    def retire(self, name: str) -> VerifyingKey:
        """Delete a private key. Its public key is kept, so that old checkpoints can still be verified.

        Raises:
            KeyUnreadableError: There is no private key with this name.
        """
        key = self.load_public_key(name)
        self._read(name, _PRIVATE)
        with translate_write_errors(self.path):
            self._get_path(name, _PRIVATE).unlink()
            sync_directory(self.path)
        return key

    def _load_private_key(self, public: VerifyingKey) -> SigningKey:
        path = self._get_path(public.name, _PRIVATE)
        if path.stat().st_mode & 0o077:
            raise _build_key_error(path, "mode 0600", "other users can access the file", f"run `chmod 600 {path}`")
        try:
            private = serialization.load_pem_private_key(self._read(public.name, _PRIVATE), password=None)
        except (ValueError, TypeError, UnsupportedAlgorithm):
            raise _build_key_error(
                path, "an unencrypted private key in PEM format", "it is malformed or encrypted"
            ) from None
        if not isinstance(private, Ed25519PrivateKey):
            raise _build_key_error(path, "an Ed25519 key", "it is not an Ed25519 key")
        key = SigningKey(public.name, private)
        if key.public != public:
            raise _build_key_error(path, "a matching key pair", "it does not match its public key")
        return key

    def _write_private(self, name: str, pem: bytes) -> None:
        path = self._get_path(name, _PRIVATE)
        with translate_write_errors(path):
            # Set the mode on creation, so that the key is never readable by other users.
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            with os.fdopen(descriptor, "wb") as file:
                file.write(pem)
                file.flush()
                os.fsync(file.fileno())
            sync_directory(self.path)

    def _list_files(self) -> list[Path]:
        try:
            return sorted(self.path.iterdir())
        except FileNotFoundError:
            return []
        except OSError as exc:
            raise _build_key_error(
                self.path, "a folder that can be listed", exc.strerror or type(exc).__name__
            ) from exc

    def _read(self, name: str, suffix: str) -> bytes:
        path = self._get_path(name, suffix)
        try:
            with path.open("rb") as file:
                return file.read(_MAX_KEY_BYTES)
        except OSError as exc:
            raise _build_key_error(path, "a readable key", exc.strerror or type(exc).__name__) from exc

    def _get_path(self, name: str, suffix: str) -> Path:
        return self.path / f"{name}{suffix}"


def load_trusted_keys(values: Sequence[str], folder: KeyFolder) -> list[VerifyingKey]:
    """Load the keys in ``values`` (public keys or paths of key files), or those in ``folder`` if there are none.

    Raises:
        KeyUnreadableError: A key cannot be read.
    """
    if not values:
        return folder.load_public_keys()
    keys = []
    for text in values:
        if "+" in text and not Path(text).is_file():
            keys.append(parse_verifying_key(text))
            continue
        try:
            keys.append(parse_verifying_key(Path(text).read_text(encoding="utf-8")[:_MAX_KEY_BYTES]))
        except (OSError, UnicodeDecodeError) as exc:
            reason = getattr(exc, "strerror", None) or "it is not a text file"
            raise _build_key_error(Path(text), "a public key or a key file", reason) from exc
    return keys


def _build_key_error(path: Path, expected: str, found: str, next_action: str = "") -> KeyUnreadableError:
    return KeyUnreadableError(
        f"Cannot use the key in {path}: {found}.",
        checked=f"the key in {path}",
        expected=expected,
        found=found,
        next_action=next_action or "list the available keys with `apply-ledger checkpoint key list`",
    )
