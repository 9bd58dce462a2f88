"""Relative links in the documentation point to existing files, headings and functions."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from scripts.paths import ROOT

DOCUMENTS = [ROOT / "README.md", ROOT / "CHANGELOG.md", *sorted((ROOT / "docs").rglob("*.md"))]
_LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
_HEADING = re.compile(r"^#{1,6} +(.+?) *$", re.MULTILINE)
_FUNCTION = (ast.FunctionDef, ast.AsyncFunctionDef)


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


def _list_functions(path: Path) -> list[str]:
    """Return the functions that a Python or SQL file defines, with methods as ``Class.method``."""
    text = path.read_text(encoding="utf-8")
    if path.suffix == ".sql":
        return re.findall(r"(?m)^create function ([\w.]+)\(", text)
    names = []
    for node in ast.parse(text).body:
        if isinstance(node, _FUNCTION):
            names.append(node.name)
        elif isinstance(node, ast.ClassDef):
            names += [f"{node.name}.{member.name}" for member in node.body if isinstance(member, _FUNCTION)]
    return names


def test_each_step_of_the_tour_links_to_the_file_that_defines_its_function() -> None:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    tour = readme.partition("\n## How it works\n")[2].partition("\n## ")[0]
    steps = re.findall(r"(?m)^\d\. \[`([\w.]+)`\]\(([^)]+)\)", tour)
    assert len(steps) == 6
    for function, file in steps:
        assert function in _list_functions(ROOT / file), f"{file} does not define {function}."


def test_every_page_is_in_the_menu_or_linked_from_an_index() -> None:
    menu = re.findall(r"(?m)^ +- (?:\w+: )?(\S+\.md)$", (ROOT / "mkdocs.yml").read_text(encoding="utf-8"))
    indexes = (ROOT / "README.md", ROOT / "docs/CONTRIBUTING.md", ROOT / "docs/development/adr/README.md")
    linked = {
        (document.parent / target.partition("#")[0]).resolve()
        for document in indexes
        for target in _extract_links(document.read_text(encoding="utf-8"))
    }
    linked.update(ROOT / "docs" / page for page in menu)
    assert [str(path.relative_to(ROOT)) for path in DOCUMENTS if path not in linked and path not in indexes] == []
