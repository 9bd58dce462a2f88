"""A short tampering campaign. ``make tamper`` runs a long one."""

from __future__ import annotations

import pytest

from tests.security.tampering_campaign import IN_AN_EXPORT, run_campaign
from tests.support.servers.postgres import PostgresServer

pytestmark = pytest.mark.integration


@pytest.mark.rules("G8", "G9")
@pytest.mark.timeout(600)
@pytest.mark.slow
def test_g08_every_random_edit_is_detected(postgres18_server: PostgresServer) -> None:
    result = run_campaign(postgres18_server, count=60, seed=20261131)
    assert result.missed == []
    # Each category of edit was exercised.
    kinds = ("without a checkpoint as well", "with a checkpoint only", IN_AN_EXPORT)
    assert min(result.found[kind] for kind in kinds) > 2
