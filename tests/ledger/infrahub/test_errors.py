"""An error's code identifies it in events and in the HTTP API."""

import re
from collections import Counter

from scripts.paths import ROOT


def test_no_two_error_classes_share_a_code() -> None:
    """The code is the name of the class. Reading the source avoids importing every module."""
    names: Counter[str] = Counter()
    for package in ("ledger", "producers", "consumers"):
        for path in (ROOT / package).rglob("*.py"):
            names.update(re.findall(r"^\s*class (\w+)\([^)]*Error", path.read_text(encoding="utf-8"), re.MULTILINE))
    assert "OutcomeUnknownError" in names
    assert [name for name, count in names.items() if count > 1] == []
