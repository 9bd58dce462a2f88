"""Ways to forge an export, each with the check that must notice it."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path

from ledger.audit.integrity.results import Check


def replace_in(path: Path, old: str, new: str) -> None:
    text = path.read_text(encoding="utf-8")
    assert old in text
    path.write_text(text.replace(old, new, 1), encoding="utf-8")


def edit_events(export: Path, change: Callable[[list[str]], list[str]]) -> None:
    path = export / "events.ndjson"
    path.write_text("".join(change(path.read_text(encoding="utf-8").splitlines(keepends=True))), encoding="utf-8")


def truncate_consistently(export: Path) -> None:
    edit_events(export, lambda lines: lines[:7])
    last = json.loads((export / "events.ndjson").read_bytes().splitlines()[-1])
    manifest = json.loads((export / "manifest.json").read_bytes())
    (export / "manifest.json").write_text(json.dumps(manifest | {"head_position": 7, "head_hash": last["hash"]}))


FORGERIES: dict[str, tuple[Callable[[Path], object], Check]] = {
    "edited event": (lambda export: replace_in(export / "events.ndjson", "ticket 7", "ticket 8"), Check.CHAIN),
    "removed event": (lambda export: edit_events(export, lambda lines: lines[:3] + lines[4:]), Check.CHAIN),
    "truncated log": (truncate_consistently, Check.CHECKPOINTS),
    "repeated key": (lambda export: replace_in(export / "events.ndjson", '"kind":', '"kind":"x","kind":'), Check.CHAIN),
    "wrong type": (lambda export: replace_in(export / "events.ndjson", '"ordinal":0', '"ordinal":[]'), Check.CHAIN),
    "not an object": (lambda export: edit_events(export, lambda lines: [*lines, "[]\n"]), Check.CHAIN),
    "no events": (lambda export: (export / "events.ndjson").unlink(), Check.CHAIN),
    "edited plan": (lambda export: replace_in(export / "plans/run-update/operations.jsonl", "warm", "x"), Check.PLANS),
    "removed plan": (lambda export: shutil.rmtree(export / "plans/run-update"), Check.PLANS),
}
