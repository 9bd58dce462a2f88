"""Signed notes (C2SP ``signed-note``): a text, a blank line and one line per Ed25519 signature.

Transparency logs use the same format, so third-party tools can verify the notes. Signatures of unknown keys are
ignored.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
import struct
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from ledger.audit.model.errors import InvalidAuditFileError, KeyUnreadableError

MAX_NOTE_BYTES = 64 * 1024
_ED25519 = b"\x01"
_PREFIX = "— "
_NAME = re.compile(r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")
_MAX_SIGNATURES = 100


@dataclass(frozen=True, slots=True)
class VerifyingKey:
    """A named public key."""

    name: str
    public: bytes

    @property
    def key_hash(self) -> bytes:
        """The four bytes that identify this key in a signature line."""
        return hashlib.sha256(self.name.encode() + b"\n" + _ED25519 + self.public).digest()[:4]

    def to_text(self) -> str:
        """Return the key in the C2SP format ``name+hash+key``."""
        return f"{self.name}+{self.key_hash.hex()}+{base64.b64encode(_ED25519 + self.public).decode()}"

    def verify(self, text: bytes, signature: bytes) -> bool:
        """Return whether ``signature`` is this key's signature of ``text``."""
        try:
            Ed25519PublicKey.from_public_bytes(self.public).verify(signature, text)
        except InvalidSignature:
            return False
        return True


@dataclass(frozen=True, slots=True)
class SigningKey:
    """A named private key."""

    name: str
    private: Ed25519PrivateKey

    @property
    def public(self) -> VerifyingKey:
        """The matching public key."""
        return VerifyingKey(self.name, self.private.public_key().public_bytes_raw())

    def sign(self, text: bytes) -> str:
        """Return the signature line for ``text``."""
        signature = self.private.sign(text)
        return f"{_PREFIX}{self.name} {base64.b64encode(self.public.key_hash + signature).decode()}\n"


@dataclass(frozen=True, slots=True)
class SignedNote:
    """A parsed note with unverified ``(key name, key hash, signature)`` entries."""

    text: bytes
    signatures: tuple[tuple[str, bytes, bytes], ...]

    def find_signers(self, keys: Iterable[VerifyingKey]) -> list[VerifyingKey]:
        """Return the ``keys`` that have a valid signature on this note."""
        return [
            key
            for key in keys
            if any(
                (name, key_hash) == (key.name, key.key_hash) and key.verify(self.text, signature)
                for name, key_hash, signature in self.signatures
            )
        ]

    def find_forged(self, keys: Iterable[VerifyingKey]) -> list[str]:
        """Return the names of the ``keys`` that the note lists with an invalid signature."""
        keys = list(keys)
        signed = self.find_signers(keys)
        listed = {(name, key_hash) for name, key_hash, _ in self.signatures}
        return [key.name for key in keys if (key.name, key.key_hash) in listed and key not in signed]

    def list_key_names(self) -> list[str]:
        """Return the names of the keys that the note claims to be signed with."""
        return [name for name, _, _ in self.signatures]


def validate_key_name(name: str) -> str:
    """Return ``name`` if it is a valid key name.

    Raises:
        KeyUnreadableError: The name is invalid.
    """
    if _NAME.fullmatch(name) is None:
        raise KeyUnreadableError(
            f"{name!r} is not a valid key name.",
            checked="the name of a key",
            expected=f"a match for {_NAME.pattern}",
            found=name,
            next_action="use up to 64 letters, digits, '.', '-' and '_', starting with a letter or digit",
        )
    return name


def parse_verifying_key(text: str) -> VerifyingKey:
    """Parse a public key in the format ``name+hash+key``.

    Raises:
        KeyUnreadableError: The text is malformed, or the hash does not match the key.
    """
    parts = text.strip().split("+", 2)
    expected = "name+hash+key of an Ed25519 key, as `apply-ledger checkpoint key public` prints it"
    try:
        name, key_hash, encoded = parts
        data = base64.b64decode(encoded, validate=True)
    except (ValueError, binascii.Error):
        raise _build_key_error("The public key is not in the format name+hash+key.", expected, text[:200]) from None
    if data[:1] != _ED25519 or len(data) != 33:
        raise _build_key_error(f"Public key {name!r} is not an Ed25519 key.", expected, "a different key type")
    key = VerifyingKey(validate_key_name(name), data[1:])
    if key.key_hash.hex() != key_hash.lower():
        raise _build_key_error(f"Public key {name!r} does not match its hash.", key.key_hash.hex(), key_hash)
    return key


def sign_note(text: str, keys: Sequence[SigningKey]) -> str:
    """Return ``text`` followed by a blank line and one signature per key.

    Raises:
        ValueError: The text does not end with a newline, or ``keys`` is empty.
    """
    if not text.endswith("\n") or not keys:
        raise ValueError("a note needs a final newline and at least one key")
    return text + "\n" + "".join(key.sign(text.encode()) for key in keys)


def parse_note(data: bytes) -> SignedNote:
    """Parse a signed note.

    Raises:
        InvalidAuditFileError: The note is malformed.
    """
    if len(data) > MAX_NOTE_BYTES:
        raise _build_note_error(f"at most {MAX_NOTE_BYTES:,} bytes", "too many bytes")
    try:
        content = data.decode("utf-8")
    except UnicodeDecodeError:
        raise _build_note_error("UTF-8 text", "invalid UTF-8") from None
    if any((char < " " and char != "\n") or char == "\x7f" for char in content):
        found = "Windows line endings (CR LF)" if "\r\n" in content else "a control character"
        raise _build_note_error("text without control characters, lines that end with LF", found)
    text, separator, rest = content.rpartition("\n\n")
    if not separator or not rest.endswith("\n"):
        raise _build_note_error("a text, a blank line and signature lines", "no blank line or no final newline")
    lines = rest[:-1].split("\n")
    if len(lines) > _MAX_SIGNATURES:
        raise _build_note_error(f"at most {_MAX_SIGNATURES} signatures", f"{len(lines)} signatures")
    return SignedNote((text + "\n").encode(), tuple(_parse_signature(line) for line in lines))


def _parse_signature(line: str) -> tuple[str, bytes, bytes]:
    name, _, encoded = line.removeprefix(_PREFIX).partition(" ")
    try:
        data = base64.b64decode(encoded, validate=True)
        key_hash, signature = struct.unpack(">4s64s", data)
    except (struct.error, ValueError, binascii.Error):
        # Other key types have other signature lengths. They are allowed, but never verify.
        key_hash, signature = b"", b""
    if not line.startswith(_PREFIX) or not name:
        raise _build_note_error("signature lines: a dash, a name, a signature", "a malformed signature line")
    return name, key_hash, signature


def _build_note_error(expected: str, found: str) -> InvalidAuditFileError:
    return InvalidAuditFileError(
        f"The checkpoint is not a valid signed note: it has {found}.",
        checked="the format of a signed note",
        expected=expected,
        found=found,
        next_action="pass an exact copy of a file written by `apply-ledger checkpoint publish`",
    )


def _build_key_error(message: str, expected: str, found: str) -> KeyUnreadableError:
    return KeyUnreadableError(
        message,
        checked="a public key",
        expected=expected,
        found=found,
        next_action="ask the publisher of the checkpoints for the public key",
    )
