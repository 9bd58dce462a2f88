"""C2SP signed notes, checkpoints and the key folder."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.audit.checkpoints.checkpoint import Checkpoint, parse_checkpoint
from ledger.audit.checkpoints.keys import KeyFolder, load_trusted_keys
from ledger.audit.checkpoints.signed_note import SigningKey, VerifyingKey, parse_note, parse_verifying_key, sign_note
from ledger.audit.model.errors import AlreadyExistsError, CannotSignError, InvalidAuditFileError, KeyUnreadableError

# The example of the format's first implementation (Go, golang.org/x/mod/sumdb/note).
_REFERENCE_KEY = "PeterNeumann+c74f20a3+ARpc2QcUPDhMQegwxbzhKqiBfsVkmqq/LDE4izWy10TW"
_REFERENCE_NOTE = (
    "If you think cryptography is the answer to your problem,\nthen you don't know what your problem is.\n\n"
    "— PeterNeumann x08go/ZJkuBS9UG/SffcvIAQxVBtiFupLLr8pAcElZInNIuGUgYN1FFYC2pZSNXgKvqfqdngotpRZb6KE6RyyBwJnAM=\n"
)
KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
CHECKPOINT = Checkpoint(
    "http://infrahub.example:8000", "main", 17, b"r" * 32, b"h" * 32, datetime(2026, 11, 30, 6, tzinfo=UTC)
)


def test_reference_note_verifies() -> None:
    note, key = parse_note(_REFERENCE_NOTE.encode()), parse_verifying_key(_REFERENCE_KEY)
    assert key.to_text() == _REFERENCE_KEY
    assert note.find_signers([key]) == [key]
    assert parse_note(_REFERENCE_NOTE.replace("answer", "Answer").encode()).find_signers([key]) == []


def test_damaged_line_endings_are_explained() -> None:
    with pytest.raises(InvalidAuditFileError, match="CR LF"):
        parse_note(_REFERENCE_NOTE.replace("\n", "\r\n").encode())
    with pytest.raises(InvalidAuditFileError, match="no final newline"):
        parse_note(_REFERENCE_NOTE.rstrip("\n").encode())


def test_unknown_signatures_are_ignored() -> None:
    other = SigningKey("other", Ed25519PrivateKey.generate())
    note = parse_note((sign_note("text\n", [KEY, other]) + "— witness AAAA\n").encode())
    assert note.list_key_names() == ["tests", "other", "witness"]
    assert note.find_signers([other.public]) == [other.public]
    # A key is identified by both its name and its bytes.
    assert note.find_signers([VerifyingKey("renamed", other.public.public)]) == []
    assert note.find_signers([SigningKey("tests", Ed25519PrivateKey.generate()).public]) == []


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"text\n",
        b"text\n\n",
        b"text\n\nno dash AAAA\n",
        "text\n\n— \n".encode(),
        _REFERENCE_NOTE[:-1].encode(),
        _REFERENCE_NOTE.replace("If", "I\x07f").encode(),
        b"\xff\n\n",
        b"x" * 70_000,
        ("text\n\n" + "— a AAAA\n" * 101).encode(),
    ],
)
def test_malformed_note_is_rejected(data: bytes) -> None:
    with pytest.raises(InvalidAuditFileError, match="not a valid signed note"):
        parse_note(data)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "a+b",
        _REFERENCE_KEY.replace("c74f20a3", "c74f20a4"),
        _REFERENCE_KEY + "AAAA",
        "x y+00000000+AAAA",
        "a+00+" + "A" * 44,
    ],
)
def test_malformed_public_key_is_rejected(text: str) -> None:
    with pytest.raises(KeyUnreadableError):
        parse_verifying_key(text)


def test_checkpoint_round_trips() -> None:
    note = CHECKPOINT.sign([KEY])
    assert note.split("\n")[:2] == ['apply-ledger/chain/v1 ["http://infrahub.example:8000","main"]', "17"]
    signed = parse_checkpoint(note.encode())
    assert signed.checkpoint == CHECKPOINT
    assert signed.find_signers([KEY.public]) == ["tests"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("17\n", "017\n"),
        ("17\n", "-17\n"),
        ("time 2026", "time 2O26"),
        ("+00:00\n", "\n"),
        ("head ", "tail "),
        ('"main"', '"main" '),
    ],
)
def test_noncanonical_checkpoint_is_rejected(old: str, new: str) -> None:
    assert old in CHECKPOINT.to_text()
    with pytest.raises(InvalidAuditFileError, match="does not contain an apply-ledger checkpoint"):
        parse_checkpoint(sign_note(CHECKPOINT.to_text().replace(old, new, 1), [KEY]).encode())


def test_keys_are_created_listed_and_retired(tmp_path: Path) -> None:
    folder = KeyFolder(tmp_path / "keys")
    assert folder.list_keys() == []
    with pytest.raises(CannotSignError, match="no signing key"):
        folder.load_signing_keys()
    first, second = folder.create("2026"), folder.create("2027")
    assert (tmp_path / "keys" / "2026.key").stat().st_mode & 0o777 == 0o600
    assert [key.public for key in folder.load_signing_keys()] == [first, second]
    with pytest.raises(AlreadyExistsError, match="key named"):
        folder.create("2026")
    assert folder.retire("2026") == first
    assert [key.public for key in folder.load_signing_keys()] == [second]
    assert [(known.key, known.signs) for known in folder.list_keys()] == [(first, False), (second, True)]
    with pytest.raises(AlreadyExistsError, match="key named"):
        folder.create("2026")  # Names are never reused.
    with pytest.raises(KeyUnreadableError):
        folder.retire("2026")


def test_exposed_or_swapped_private_key_is_rejected(tmp_path: Path) -> None:
    folder = KeyFolder(tmp_path)
    folder.create("one")
    private = tmp_path / "one.key"
    private.chmod(0o644)
    with pytest.raises(KeyUnreadableError, match="chmod 600"):
        folder.load_signing_keys()
    folder.create("two")
    private.chmod(0o600)
    private.write_bytes((tmp_path / "two.key").read_bytes())
    with pytest.raises(KeyUnreadableError, match="does not match its public key"):
        folder.load_signing_keys()
    private.write_text("no key")
    with pytest.raises(KeyUnreadableError, match="PEM"):
        folder.load_signing_keys()


@pytest.mark.parametrize("name", ["", "../up", "a/b", "a b", "a+b", ".hidden", "x" * 65])
def test_invalid_key_name_is_rejected(tmp_path: Path, name: str) -> None:
    with pytest.raises(KeyUnreadableError):
        KeyFolder(tmp_path).create(name)
    assert list(tmp_path.iterdir()) == []


def test_explicit_keys_replace_key_folder(tmp_path: Path) -> None:
    folder = KeyFolder(tmp_path)
    known = folder.create("known")
    (tmp_path / "given").write_text(f"{KEY.public.to_text()}\n")
    assert load_trusted_keys([], folder) == [known]
    assert load_trusted_keys([str(tmp_path / "given"), _REFERENCE_KEY], folder) == [
        KEY.public,
        parse_verifying_key(_REFERENCE_KEY),
    ]
    with pytest.raises(KeyUnreadableError):
        load_trusted_keys([str(tmp_path / "nowhere")], folder)
