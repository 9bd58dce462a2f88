"""The corpus of damaged plans, by name."""

from __future__ import annotations

from tests.security.fuzz.artifacts.corpus.damage import DamageCase
from tests.security.fuzz.artifacts.corpus.files import FILES, SIZES
from tests.security.fuzz.artifacts.corpus.lines import JSON_TEXTS, RECORDS
from tests.security.fuzz.artifacts.corpus.manifests import COVERAGE_REPORTS, MANIFESTS
from tests.security.fuzz.artifacts.corpus.snapshots import SNAPSHOTS
from tests.security.fuzz.artifacts.files import Artifact
from tests.security.fuzz.artifacts.plans import plan_with_coverage, plan_with_snapshot

CORPUS: dict[str, DamageCase] = {
    case.name: case for case in (*JSON_TEXTS, *RECORDS, *MANIFESTS, *COVERAGE_REPORTS, *FILES, *SNAPSHOTS, *SIZES)
}
_SNAPSHOT_CASES = frozenset(case.name for case in SNAPSHOTS)


def get_base_plan(case: DamageCase) -> Artifact:
    """Return the valid plan that a case damages."""
    return plan_with_snapshot() if case.name in _SNAPSHOT_CASES else plan_with_coverage()
