"""Every citation of a decision record leads to a record. ``test_links`` checks the Markdown links to them."""

import re
from pathlib import Path

from scripts.paths import ROOT

RECORDS = ROOT / "docs/development/adr"
INDEX = RECORDS / "README.md"
MIGRATIONS = ROOT / "sql/migrations"
FOLDERS = ("benchmarks", "consumers", "docs", "examples", "ledger", "producers", "scripts", "sql", "tests")
TEXT_SUFFIXES = {".html", ".js", ".json", ".md", ".py", ".sh", ".sql", ".toml", ".yaml", ".yml"}

_GAP = r"[\s#-]+"  # A citation can continue on the next line of a Python or SQL comment.
_CITATION = re.compile(rf"\bADRs?{_GAP}\d{{4}}(?:(?:,|{_GAP}and){_GAP}\d{{4}})*")


def _find_cited_numbers(text: str) -> set[str]:
    numbers: set[str] = set()
    for citation in _CITATION.findall(text):
        numbers.update(re.findall(r"\d{4}", citation))
    return numbers


def _list_record_numbers() -> set[str]:
    return {path.name[:4] for path in RECORDS.glob("0*.md")}


def _list_text_files() -> list[Path]:
    paths = list(ROOT.iterdir())
    for folder in FOLDERS:
        paths.extend((ROOT / folder).rglob("*"))
    return sorted(path for path in paths if path.suffix in TEXT_SUFFIXES and path.is_file())


def test_citations_are_found_in_lists_and_across_lines() -> None:
    text = "# Migration 0011 (ADR 0001, 0003 and 0005) and (G9, ADR\n# 0026)."
    assert _find_cited_numbers(text) == {"0001", "0003", "0005", "0026"}


def test_every_cited_record_exists() -> None:
    records = _list_record_numbers()
    broken = []
    for path in _list_text_files():
        if path.parent == MIGRATIONS:
            continue
        cited = _find_cited_numbers(path.read_text(encoding="utf-8", errors="replace"))
        for number in sorted(cited - records):
            broken.append(f"{path.relative_to(ROOT)} cites {number}")
    assert broken == []


def test_index_redirects_the_merged_records_that_migrations_cite() -> None:
    cited: set[str] = set()
    for path in MIGRATIONS.glob("*.sql"):
        cited.update(_find_cited_numbers(path.read_text(encoding="utf-8")))
    redirects = dict(re.findall(r"(?m)^\| (\d{4}) \|.*\| \[(\d{4})\]", INDEX.read_text(encoding="utf-8")))
    records = _list_record_numbers()

    assert set(redirects) == cited - records
    assert set(redirects.values()) <= records


def test_index_lists_every_record_under_its_title() -> None:
    index = INDEX.read_text(encoding="utf-8")
    for path in RECORDS.glob("0*.md"):
        title = path.read_text(encoding="utf-8").splitlines()[0].removeprefix("# ")
        assert f"- [{title}]({path.name})" in index
