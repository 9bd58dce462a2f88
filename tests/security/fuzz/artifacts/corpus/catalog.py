"""Hostile plans by name: what was done to a valid one, and the refusal and the finding that it must get."""

from __future__ import annotations

from tests.security.fuzz.artifacts.corpus.damage import Hostile
from tests.security.fuzz.artifacts.corpus.files import FILES, SIZES
from tests.security.fuzz.artifacts.corpus.lines import JSON_TEXTS, RECORDS
from tests.security.fuzz.artifacts.corpus.manifests import ACCOUNTS, MANIFESTS
from tests.security.fuzz.artifacts.corpus.snapshots import SNAPSHOTS
from tests.security.fuzz.artifacts.files import Artifact
from tests.security.fuzz.artifacts.plans import accounted_plan, covered_plan

CORPUS: dict[str, Hostile] = {
    case.name: case for case in (*JSON_TEXTS, *RECORDS, *MANIFESTS, *ACCOUNTS, *FILES, *SNAPSHOTS, *SIZES)
}
_OF_SNAPSHOTS = frozenset(case.name for case in SNAPSHOTS)


def start_of(case: Hostile) -> Artifact:
    """The valid plan that a case spoils: bound to a snapshot only where it is about one."""
    return covered_plan() if case.name in _OF_SNAPSHOTS else accounted_plan()
