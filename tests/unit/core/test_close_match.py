"""Suggestions for mistyped names."""

from __future__ import annotations

import pytest

from ledger.core.text import with_close_match

SETTINGS = ("directory", "url", "verify_ssl")
KINDS = ("DcimDevice", "DcimDeviceType", "IpamPrefix")


@pytest.mark.parametrize(
    ("name", "known", "expected"),
    [
        ("directroy", SETTINGS, "directroy (did you mean directory?)"),
        ("dir", SETTINGS, "dir (did you mean directory?)"),
        ("ssl", SETTINGS, "ssl (did you mean verify_ssl?)"),
        ("di", SETTINGS, "di"),
        ("path", SETTINGS, "path"),
        ("DcimDevices", KINDS, "DcimDevices (did you mean DcimDevice?)"),
        ("prefix", KINDS, "prefix (did you mean IpamPrefix?)"),
        ("Dcim", KINDS, "Dcim"),
        ("x" * 5_000, KINDS, "x" * 5_000),
    ],
)
def test_suggests_single_close_or_affix_match(name: str, known: tuple[str, ...], expected: str) -> None:
    assert with_close_match(name, known) == expected
