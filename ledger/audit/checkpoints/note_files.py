"""Checkpoint files: one folder per binding and one file per checkpoint. Files are never overwritten."""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from ledger.audit.checkpoints.checkpoint import parse_checkpoint
from ledger.audit.checkpoints.publish import PublishedCheckpoint, publish_checkpoint, require_no_forgery
from ledger.audit.checkpoints.signed_note import MAX_NOTE_BYTES, SigningKey, VerifyingKey
from ledger.audit.checkpoints.verifier import TrustedCheckpoint
from ledger.audit.model.errors import CheckpointRefusedError, InvalidAuditFileError
from ledger.core.errors import ConflictError
from ledger.plan.files import translate_write_errors, write_durably
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

_NAME = re.compile(r"^([0-9]{12,19})(?:-[0-9a-f]{8})?\.note$")


async def publish_and_save(
    ledger: Ledger, row: BindingRow, keys: Sequence[SigningKey], folder: Path, *, known: Sequence[VerifyingKey] = ()
) -> tuple[PublishedCheckpoint, Path]:
    """Publish a checkpoint that extends the latest one in ``folder``, save it, and return it with its path.

    See :func:`publish_checkpoint` for the other arguments and errors.

    Raises:
        CheckpointRefusedError: A saved checkpoint was modified or conflicts with the log.
        PlanWriteFailedError: The folder cannot be read or written.
    """
    public_keys = [*(key.public for key in keys), *known]
    previous = await asyncio.to_thread(find_latest_note, folder, row, public_keys)
    published = await publish_checkpoint(ledger, row, keys, known=known, previous=previous)
    return published, await asyncio.to_thread(write_note, folder, published)


def find_latest_note(folder: Path, row: BindingRow, known: Sequence[VerifyingKey]) -> TrustedCheckpoint | None:
    """Return the binding's latest checkpoint file that was signed with a known key.

    Raises:
        CheckpointRefusedError: A file is malformed, does not match its name, or has a forged signature.
        PlanWriteFailedError: The folder cannot be read.
    """
    directory = folder / format_folder_name(row.url, row.branch)
    with translate_write_errors(directory):
        names = sorted((path.name for path in directory.iterdir()), reverse=True) if directory.is_dir() else []
    for name, number in ((name, match[1]) for name in names if (match := _NAME.fullmatch(name))):
        data = _read(directory / name)
        try:
            signed = parse_checkpoint(data)
        except InvalidAuditFileError as exc:
            raise _build_modified_error(directory / name, exc.expected, exc.found) from exc
        checkpoint = signed.checkpoint
        if (checkpoint.url, checkpoint.branch, checkpoint.position) != (row.url, row.branch, int(number)):
            raise _build_modified_error(
                directory / name, f"a note of {row.binding} at {int(number)}", f"one at {checkpoint.position}"
            )
        require_no_forgery(row, str(directory / name), signed.note, known)
        if signers := signed.find_signers(list(known)):
            return TrustedCheckpoint(checkpoint, str(directory / name), tuple(signers))
    return None


def write_note(folder: Path, published: PublishedCheckpoint) -> Path:
    """Save a checkpoint under ``folder`` and return its path. Saving it again has no effect.

    If the same head was already signed at another time or with other keys, both files are kept.

    Raises:
        CheckpointRefusedError: An existing file has a different head at this position.
        PlanWriteFailedError: The file cannot be written.
    """
    directory = folder / format_folder_name(published.url, published.branch)
    with translate_write_errors(directory):
        directory.mkdir(parents=True, exist_ok=True)
    path, data = directory / f"{published.position:012}.note", published.note.encode()
    try:
        write_durably(path, data, replace=False)
    except ConflictError:
        existing = _read(path)
        if existing == data:
            return path
        _require_same_head(path, existing, data)
        path = directory / f"{published.position:012}-{hashlib.sha256(data).hexdigest()[:8]}.note"
        write_durably(path, data)
    return path


def _require_same_head(path: Path, existing: bytes, data: bytes) -> None:
    new = parse_checkpoint(data).checkpoint
    expected = f"head {new.head_hash.hex()} at {new.position}"
    try:
        old = parse_checkpoint(existing).checkpoint
    except InvalidAuditFileError as exc:
        found = exc.found
    else:
        if replace(old, signed_at=new.signed_at) == new:
            return
        found = f"head {old.head_hash.hex()} at {old.position}"
    raise CheckpointRefusedError(
        f"The saved checkpoint {path} conflicts with the one just signed for event {new.position:,}.",
        checked=f"the existing note {path}",
        expected=expected,
        found=found,
        next_action="keep the file as evidence, and pass it to `apply-ledger verify --checkpoint`",
    )


def format_folder_name(url: str, branch: str) -> str:
    """Return a readable, unique folder name for a binding."""
    readable = re.sub(r"[^a-z0-9]+", "-", f"{url.split('://')[-1]}-{branch}".lower()).strip("-")[:60]
    return f"{readable}-{hashlib.sha256(f'{url} {branch}'.encode()).hexdigest()[:8]}"


def _read(path: Path) -> bytes:
    with translate_write_errors(path), path.open("rb") as file:
        return file.read(MAX_NOTE_BYTES + 1)


def _build_modified_error(path: Path, expected: str, found: str) -> CheckpointRefusedError:
    return CheckpointRefusedError(
        f"The saved checkpoint {path} was modified, so no new checkpoint was signed.",
        checked=f"the saved note {path}",
        expected=expected,
        found=found,
        next_action="find out who changed the file, then restore it from another copy",
    )
