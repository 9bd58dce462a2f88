"""Relative links in the documentation point to existing files and headings."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from scripts.paths import ROOT

DOCUMENTS = [ROOT / "README.md", ROOT / "CHANGELOG.md", *sorted((ROOT / "docs").rglob("*.md"))]
_LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
_HEADING = re.compile(r"^#{1,6} +(.+?) *$", re.MULTILINE)


def _extract_links(text: str) -> Iterator[str]:
    for target in _LINK.findall(text):
        if not re.match(r"[a-z]+:", target):
            yield target


@cache
def _read_anchors(path: Path) -> frozenset[str]:
    """Return the heading anchors of a page, following GitHub's rules."""
    anchors: list[str] = []
    for heading in _HEADING.findall(path.read_text(encoding="utf-8")):
        words = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading)
        slug = re.sub(r"[^\w\- ]", "", words.lower()).replace(" ", "-")
        anchors.append(slug if slug not in anchors else f"{slug}-{anchors.count(slug)}")
    return frozenset(anchors)


def _find_broken_links(document: Path, text: str) -> list[str]:
    broken = []
    for target in _extract_links(text):
        name, _, anchor = target.partition("#")
        path = (document.parent / name).resolve() if name else document
        if not path.exists() or not path.is_relative_to(ROOT) or (anchor and anchor not in _read_anchors(path)):
            broken.append(target)
    return broken


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_every_relative_link_resolves(document: Path) -> None:
    assert _find_broken_links(document, document.read_text(encoding="utf-8")) == []


def test_broken_links_are_detected() -> None:
    text = "[a](docs/nowhere.md) [b](README.md#nowhere) [c](../outside.md) [d](README.md#apply-ledger) [e](https://x.y)"
    assert _find_broken_links(ROOT / "README.md", text) == ["docs/nowhere.md", "README.md#nowhere", "../outside.md"]


def test_every_page_is_in_the_menu_or_linked_from_an_index() -> None:
    menu = re.findall(r"(?m)^ +- (?:\w+: )?(\S+\.md)$", (ROOT / "mkdocs.yml").read_text(encoding="utf-8"))
    indexes = (ROOT / "README.md", ROOT / "docs/development/adr/README.md")
    linked = {
        (document.parent / target.partition("#")[0]).resolve()
        for document in indexes
        for target in _extract_links(document.read_text(encoding="utf-8"))
    }
    linked.update(ROOT / "docs" / page for page in menu)
    assert [str(path.relative_to(ROOT)) for path in DOCUMENTS if path not in linked and path not in indexes] == []
