"""Every generated artifact is either valid or refused cleanly. ``make fuzz`` runs many more cases."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.security.fuzz.artifacts.cases import check_artifact
from tests.security.fuzz.artifacts.checker import Checker
from tests.security.fuzz.artifacts.files import Artifact, encode, encode_lines, seal
from tests.security.fuzz.artifacts.mutations import mutate
from tests.security.fuzz.artifacts.oracle import find_violations
from tests.security.fuzz.artifacts.plans import CONFIG_VERSION, RUN_ID, manifest, operations, seeds
from tests.security.fuzz.artifacts.repairs import REPAIRS
from tests.security.fuzz.artifacts.values import NAMES, TEXTS

FUZZ = settings(derandomize=True, max_examples=150, deadline=None, database=None)


@pytest.fixture(scope="module")
def checker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Checker]:
    checker = Checker(tmp_path_factory.mktemp("hostile"))
    yield checker
    checker.close()


def assert_no_violations(checker: Checker, artifact: Artifact) -> None:
    artifact.write(checker.run_dir)
    case = check_artifact(checker, artifact, checker.commit(artifact), reviewed=True, rendered=True)
    assert case.violations == (), (case.verdict, artifact)


@pytest.mark.rules("G1", "A83", "A87", "C31", "G11", "G12")
@FUZZ
@given(seed=st.integers(0, 2**32))
def test_mutated_plan_is_valid_or_refused(checker: Checker, seed: int) -> None:
    rng = Random(seed)
    artifact, _ = mutate(rng.choice(seeds(with_snapshots=False)), rng)
    assert_no_violations(checker, artifact)


VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**70), 2**70)
    | st.floats()
    | st.sampled_from(TEXTS)
    | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(NAMES), inner, max_size=3),
    max_leaves=6,
)
RECORDS = st.sampled_from(operations()) | st.dictionaries(st.sampled_from(NAMES), VALUES, max_size=7)


@st.composite
def records(draw: st.DrawFn) -> Any:
    """Generate a random record, or a valid one with keys changed."""
    record = dict(draw(RECORDS))
    record.update(draw(st.dictionaries(st.sampled_from(NAMES), VALUES, max_size=2)))
    for name in draw(st.lists(st.sampled_from(sorted(record)), max_size=2)) if record else ():
        record.pop(name, None)
    return record


@st.composite
def artifacts(draw: st.DrawFn) -> Artifact:
    """Generate an artifact from random records and apply a repair."""
    document = manifest(**draw(st.dictionaries(st.sampled_from(sorted(manifest())), VALUES, max_size=1)))
    coverage = draw(st.none() | st.lists(records(), max_size=4))
    artifact = Artifact(
        manifest=encode(document),
        operations=encode_lines(draw(st.lists(records(), max_size=5))),
        coverage=None if coverage is None else encode_lines(coverage),
        snapshots={},
    )
    return draw(st.sampled_from(REPAIRS))(seal(artifact), Random(0))


@pytest.mark.rules("A30", "A56", "C14", "C15", "C31", "G11")
@pytest.mark.slow
@FUZZ
@given(artifact=artifacts())
def test_random_plan_is_valid_or_refused(checker: Checker, artifact: Artifact) -> None:
    assert_no_violations(checker, artifact)


def test_oracle_detects_invalid_plans() -> None:
    valid = seeds(with_snapshots=False)[0]
    assert find_violations(valid, run_id=RUN_ID, config_version=CONFIG_VERSION) == []
    lines = (valid.operations or b"").split(b"\n")[:-1]
    others = [
        b"\n".join(lines),
        b"".join(line + b"\n" for line in lines[::-1]),
        b"".join(line + b"\n" for line in [lines[0], *lines]),
        (valid.operations or b"").replace(b'"name":"prod"}', b'"name":"Prod"}', 1),
        (valid.operations or b"").replace(b'"tier":0', b'"tier":0 '),
        (valid.operations or b"").replace(b'"action":"delete"', b'"action":"remove"'),
    ]
    for data in others:
        assert data != valid.operations
        other = seal(Artifact(valid.manifest, data, valid.coverage, {}))
        assert find_violations(other, run_id=RUN_ID, config_version=CONFIG_VERSION), data
    assert find_violations(valid, run_id="another", config_version=CONFIG_VERSION)


@pytest.mark.slow
def test_campaign_covers_mutations_and_outcomes(tmp_path: Path) -> None:
    from tests.security.fuzz.artifacts.__main__ import run

    tally = run(11, range(300), tmp_path)
    assert tally.violations == []
    assert (tally.cases, 0 < tally.admitted < 300) == (300, True)
    assert len(tally.mutations) >= 20
    assert len(tally.findings) >= 15
