"""A month of ordinary events and accidents, checked against a model. ``tests.simulations.month`` describes the parts.

Five scheduled sources go through 30 days. With an odd seed they all have the default handling of manual edits, and
with an even seed they mix the policies. The accidents include crashes, outages of the database, reverts, renamed
syncs, conflicts, and rows or columns that are missing for one pass.

At the end, the simulation corrects the sources, and has them prune and overwrite manual edits. If a problem persists,
the operator follows the advice in its message. Infrahub must then match the model. The copies that ``replay --state``
and the change feed give must agree with Infrahub on every value that apply-ledger wrote last.

A month has about 50 nodes, and runs one pass at a time. It does not cover documents, nested lists,
``ownership release``, ``--only``, precedence, scopes or other hosts.
"""

import os
import random
from collections.abc import Callable
from pathlib import Path
from unittest import mock

import pytest
from pydantic import SecretStr

from ledger import load_settings
from ledger.app.context import Context
from ledger.app.reports.audit import rebuild_projections, verify
from ledger.app.tokens import Role, create_token
from tests.simulations.month.audit import WriteRecord, require_same_history_in_export
from tests.simulations.month.delivery import Delivery, build_schedules
from tests.simulations.month.history import History
from tests.simulations.month.model import Model
from tests.simulations.month.person import Person
from tests.simulations.month.proposals import MonthWithProposals
from tests.simulations.month.servers import run_servers
from tests.simulations.month.simulation import Clock, Month
from tests.simulations.month.stories import STORIES, run_epilogue
from tests.support.guarded_fields import guard_every_field
from tests.support.harness.cli import CommandLine, accept_test_cluster
from tests.support.ledgers.clock import LedgerClock
from tests.support.seeds import list_seeds
from tests.support.servers.sessions import close_sessions, keep_sessions

SEEDS_VARIABLE = "MONTH_SEEDS"


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", list_seeds(SEEDS_VARIABLE, "1"))
@pytest.mark.parametrize("deliver", ["direct", pytest.param("proposed_change", marks=pytest.mark.long)])
@pytest.mark.slow
async def test_month_harms_no_object_and_ends_equal_to_the_model(
    deliver: str,
    seed: int,
    tmp_path: Path,
    private_dsns: dict[str, str],
    monkeypatch: pytest.MonkeyPatch,
    record_property: Callable[[str, object], None],
) -> None:
    rng, clock = random.Random(seed), Clock()
    model = Model(rng, seed)
    log: list[str] = []
    record = WriteRecord(monkeypatch)
    accept_test_cluster(monkeypatch)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "apply-ledger.toml").write_text(build_schedules(model, deliver))
    variables = {"APPLY_LEDGER_DSN": private_dsns["admin"], "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "0"}

    with run_servers(tmp_path, seed) as servers:
        environment = CommandLine(tmp_path, servers.infrahub, "main", tmp_path, variables).environment
        with mock.patch.dict(os.environ, environment, clear=True):
            async with Context.open(load_settings()) as context:
                context.clock = clock.read
                token = await create_token(context, "grace", Role.APPROVER)
                person = Person(context, SecretStr(token.text), model, log)
                delivery = Delivery(context, private_dsns["admin"], monkeypatch)
                month_class = Month if deliver == "direct" else MonthWithProposals
                month = month_class(
                    rng, model, servers, delivery, person, History(model), clock, LedgerClock(monkeypatch), log
                )
                keep_sessions([private_dsns["admin"]])  # Every run has a new writer.
                try:
                    with guard_every_field(month.counts):
                        await month.run(STORIES)
                        await run_epilogue(month)
                finally:
                    close_sessions([private_dsns["admin"]])
                    # pytest shows this if the test fails.
                    print(f"Repeat this month with {SEEDS_VARIABLE}={seed}.", *log, sep="\n")
                    record_property("situations", dict(month.counts))
                verification = await verify(context, log_only=True)  # The rebuild compares the tables.
                assert [report.problems for report in verification.reports if not report.is_intact] == []
                assert [binding for binding in await rebuild_projections(context) if not binding.equal] == []
                await record.require_same_history(context)
                await record.last_writes.require_same_copies(context, servers.infrahub.store.default_branch.nodes)
                if seed == 1:
                    await require_same_history_in_export(context, tmp_path / "export")
