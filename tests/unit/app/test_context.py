"""The error for a missing ledger."""

from __future__ import annotations

from pathlib import Path

import pytest

from ledger.app.context import require_ledger
from ledger.app.settings import Settings
from ledger.core.errors import ConfigurationError


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("prepare", "found"),
    [
        (lambda folder: None, "none"),
        (lambda folder: folder.mkdir(), "none"),
        (lambda folder: (folder.mkdir(), (folder / "notes.txt").write_text("mine")), "other files"),
        (lambda folder: folder.write_text("a file"), "other files"),
    ],
    ids=["absent", "empty", "foreign", "a file"],
)
def test_g11_foreign_folder_differs_from_missing_ledger(tmp_path: Path, prepare: object, found: str) -> None:
    folder = tmp_path / "ledger"
    assert callable(prepare)
    prepare(folder)
    with pytest.raises(ConfigurationError) as caught:
        require_ledger(Settings(data_dir=folder))
    assert caught.value.found.startswith(found)
    assert ("create one" in caught.value.next_action) == (found == "none")
