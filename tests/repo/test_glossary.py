"""The glossary stays short, and the pages do without the old words for "not applied" (ADR 0035)."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
MAX_TERMS = 45
FORMER_TERMS = re.compile(
    r"\b(skipped|skips|blocked|postponed|deferred|withdr[ae]w[ns]?|h[eo]lds? back)\b", re.IGNORECASE
)
CODE_AND_LINK_TARGETS = re.compile(r"(?s:```.*?```)|`[^`\n]*`|\]\([^)]*\)|(?m:^(    |:::).*$)")
"""Options, keys and paths keep their names."""


def test_glossary_is_short_and_no_page_uses_a_former_term() -> None:
    glossary = (ROOT / "docs/reference/glossary.md").read_text()
    terms = re.findall(r"(?m)^\| (?!Term |---)(.+?) \|", glossary)
    assert 0 < len(terms) <= MAX_TERMS

    uses = []
    for page in [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]:
        if page.parent.name in ("adr", "generated"):  # These record past decisions, and the specification's rules.
            continue
        for line in CODE_AND_LINK_TARGETS.sub("", page.read_text()).splitlines():
            for match in FORMER_TERMS.finditer(line):
                uses.append(f"{page.relative_to(ROOT)} has '{match[0]}': {line}")
    assert not uses, "\n".join(uses)
