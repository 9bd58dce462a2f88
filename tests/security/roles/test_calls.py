"""The granted functions reject hostile arguments (G2, G7, G8)."""

from __future__ import annotations

import pytest

from tests.security.roles.calls import CALLS
from tests.security.roles.fingerprint import find_changes, fingerprint
from tests.security.roles.test_attacks import try_statement
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.integration


@pytest.mark.rules("G2", "G7", "G8")
async def test_g08_invalid_calls_change_nothing(
    populated_dsns: dict[str, str],
) -> None:
    failures = []
    async with connection_to(populated_dsns["admin"]) as admin, connection_to(populated_dsns["writer"]) as connection:
        await connection.execute("select ledger.register_binding_v1('http://free.example', 'main')")
        before = await fingerprint(admin)
        for call in CALLS:
            actual = await try_statement(connection, call.statement)
            if actual != call.state:
                failures.append(f"{call.name}: expected {call.state}, got {actual}")
        # Rejected inserts still advance sequences.
        assert find_changes(before, await fingerprint(admin), ignore="sequences") == []
    assert failures == []
