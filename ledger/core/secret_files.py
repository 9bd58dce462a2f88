"""Files that hold one secret each."""

from __future__ import annotations

from pathlib import Path

from ledger.core.errors import ConfigurationError


def read_secret_file(name: str, path: Path) -> str:
    """Return the stripped content of the file that the setting ``name`` points to, or raise ``ConfigurationError``."""
    try:
        return path.read_text(encoding="utf-8").strip()
    except (OSError, UnicodeDecodeError) as exc:
        raise ConfigurationError(
            f"The file {path}, set in {name}, cannot be read.",
            next_action="make the file readable for this user, or correct the variable",
        ) from exc
