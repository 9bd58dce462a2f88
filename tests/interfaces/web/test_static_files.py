"""Static checks of the templates, scripts and vendored files."""

import hashlib
import re
from pathlib import Path

import pytest

from scripts.paths import ROOT

STATIC = ROOT / "ledger/web/dashboard/static"
TEMPLATES = ROOT / "ledger/web/dashboard/templates"
VENDOR = STATIC / "vendor"
_ROW = re.compile(r"^\| `([^`]+)` \| (\S+) (\S+), .*?\| `([0-9a-f]{64})` \| (.+?), `([^`]+)` \|$", re.MULTILINE)


def test_vendored_files_match_digests_and_have_licences() -> None:
    rows = _ROW.findall((VENDOR / "VENDORED.md").read_text())
    files = {path.name for path in VENDOR.iterdir()}
    assert files == {name for row in rows for name in (row[0], row[5])} | {"VENDORED.md"}
    for name, _, version, digest, licence, licence_file in rows:
        assert hashlib.sha256((VENDOR / name).read_bytes()).hexdigest() == digest, name
        assert version in name
        assert licence.split()[0] in (VENDOR / licence_file).read_text()


@pytest.mark.parametrize("path", sorted(TEMPLATES.glob("*.html")), ids=lambda path: path.name)
def test_template_has_no_unsafe_markup(path: Path) -> None:
    text = path.read_text()
    for forbidden in (r"\|\s*safe\b", r"\bMarkup\b", r"autoescape", r"\sstyle=", r"\son[a-z]+=", r"<style", r"hx-on"):
        assert re.search(forbidden, text) is None, forbidden
    assert re.search(r"<script(?![^>]*\bsrc=)", text) is None
    assert re.search(r"https?://", re.sub(r'xmlns="[^"]+"', "", text)) is None, "no external URLs"
    assert re.search(r"=\{\{", text) is None, "an attribute without quotes"


def test_scripts_use_no_html_injection_or_external_urls() -> None:
    for path in STATIC.glob("*.js"):
        text = path.read_text()
        assert (
            re.search(r"innerHTML|outerHTML\s*=|insertAdjacentHTML|document\.write|\beval\b|new Function", text) is None
        )
        assert re.search(r"https?://", text) is None
