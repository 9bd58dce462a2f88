"""Temporary storage of projection documents."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ledger.audit.verification import subject_states
from ledger.audit.verification.subject_states import SubjectStates
from ledger.projections.fold import State


class _Document(State):
    text: str


_STEPS = st.lists(st.tuples(st.sampled_from("abcdefgh"), st.booleans(), st.text(max_size=20)), max_size=60)


@pytest.mark.rules("G9")
@settings(deadline=None)
@given(_STEPS, st.integers(1, 4))
def test_g09_latest_document_survives_cache_eviction(steps: list[tuple[str, bool, str]], max_cached: int) -> None:
    with pytest.MonkeyPatch.context() as patch, SubjectStates() as states:
        patch.setattr(subject_states, "_MAX_CACHED", max_cached)
        expected: dict[str, _Document] = {}
        for position, (subject, write, text) in enumerate(steps):
            assert states.get(subject) == expected.get(subject)
            if write:
                expected[subject] = _Document(position=position, text=text)
                states.put(subject, expected[subject])
        assert sorted(states.iter_documents()) == sorted(
            (key, state.canonical_bytes()) for key, state in expected.items()
        )
