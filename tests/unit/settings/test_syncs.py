"""The ``[[sync]]`` entries of the settings file."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from ledger.app.settings import load_settings
from ledger.core.errors import ConfigurationError

ENTRY = '[[sync]]\nname = "a"\ndocument = "a.yml"\nschedule = "0 2 * * *"\n'


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (ENTRY.replace("0 2", "61 2"), "bad minute"),
        (ENTRY.replace("0 2 * * *", "5m"), "not a cron expression"),
        (ENTRY.replace("0 2 * *", "0 2 30 2"), "not a cron expression"),
        (ENTRY.replace("[[sync]]", "[sync]"), "double brackets"),
        (ENTRY + 'config_file = "b.yml"', "either config_file or document"),
        (ENTRY + "prune = true", "prune does not apply to a document"),
        (ENTRY + "aprove_deletes = false", "approve_deletes"),
        (ENTRY + 'timezone = "Mars/Base"', "invalid timezone"),
        (ENTRY * 2, "used twice"),
    ],
)
def test_invalid_entry_is_explained(tmp_path: Path, text: str, message: str) -> None:
    (path := tmp_path / "settings.toml").write_text(text)
    with pytest.raises(ConfigurationError, match=message):
        load_settings(config=path)


def test_entry_uses_its_time_zone_and_folder(tmp_path: Path) -> None:
    (path := tmp_path / "settings.toml").write_text(ENTRY + 'timezone = "Asia/Tokyo"')
    [entry] = load_settings(config=path).sync
    assert entry.get_next_pass(datetime(2026, 1, 1, tzinfo=UTC)) == datetime(2026, 1, 1, 17, tzinfo=UTC)
    assert entry.document == tmp_path / "a.yml"
