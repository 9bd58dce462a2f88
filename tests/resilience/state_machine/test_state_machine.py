"""Leases, commands and appends under arbitrary call sequences."""

from __future__ import annotations

import pytest
from hypothesis.stateful import run_state_machine_as_test

from tests.resilience.state_machine.database import Database
from tests.resilience.state_machine.machine import bind_machine, get_profile

pytestmark = pytest.mark.integration


@pytest.mark.rules("G2", "G3", "G4", "G7", "G8", "G9")
@pytest.mark.slow
def test_g02_g03_g04_g07_g08_hold_for_any_call_sequence(ledger_dsns: dict[str, str]) -> None:
    with Database.opened(ledger_dsns) as database:
        run_state_machine_as_test(bind_machine(database), settings=get_profile())
