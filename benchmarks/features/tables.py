"""The public SQL tables, queried as Grafana would query them."""

import asyncio
import json
from typing import Any

import asyncpg

from benchmarks.features.group import Group, feature
from benchmarks.features.model import Cost, MissingFeatureError, expect, expect_at_least, repeat_briefly
from benchmarks.features.sources import DEVICE
from ledger.core.exit_codes import ExitCode


class Tables(Group):
    """Only PostgreSQL works on these, so they have only a wall time."""

    @feature("SQL: the state of the syncs")
    def syncs(self) -> Cost:
        count, cost = self._time_query("select count(last_success) from ledger.sync")
        expect_at_least("syncs", count, 1)
        return cost

    @feature("SQL: the periods of failure")
    def failures(self) -> Cost:
        query = "select count(ended_at) from ledger.sync_failure where started_at > now() - interval '30 days'"
        self._fail_and_recover()
        count, cost = self._time_query(query)
        expect_at_least("periods", count, 1)
        return cost

    @feature("SQL: the writes of 30 days")
    def runs(self) -> Cost:
        query = "select sum(applied) from ledger.run where last_outcome_at > now() - interval '30 days'"
        count, cost = self._time_query(query)
        expect_at_least("writes", count, self.sources.first_count)
        return cost

    @feature("SQL: operations by outcome")
    def operations(self) -> Cost:
        count, cost = self._time_query("select count(*) from ledger.operation where outcome = 'applied'")
        expect_at_least("operations", count, self.sources.first_count)
        return cost

    @feature("SQL: who changed a field")
    def field_writes(self) -> Cost:
        query = f"""
            select count(r.actor) from ledger.field_write w join ledger.run r using (binding_id, run_id)
            join ledger.node_name n using (binding_id, node_id)
            where n.name = '{DEVICE}' and w.field = 'role'
        """
        count, cost = self._time_query(query)
        expect("the number of writes", count, 1)
        return cost

    @feature("SQL: owners and their claims")
    def owners(self) -> Cost:
        query = """
            select count(distinct node_id) from ledger.field_owner f join ledger.claim c using (binding_id, node_id)
            where c.values -> f.field = f.value
        """
        count, cost = self._time_query(query)
        expect_at_least("objects", count, self.sources.count_objects())
        return cost

    def _fail_and_recover(self) -> None:
        (self.installation.folder / "netbox/tags.jsonl").write_text("not JSON\n")
        try:
            self.installation.run("sync --yes --config-file netbox.yml", expected=(ExitCode.ERROR, ExitCode.REFUSED))
        finally:
            self.sources.write()
        self.installation.sync()

    def _time_query(self, query: str) -> tuple[Any, Cost]:
        # This version's `EmbeddedPostgres` would migrate the database of another version.
        data = self.installation.folder / "ledger"
        password = json.loads((data / "credentials.json").read_text())["reader"]
        with asyncio.Runner() as runner:
            connection = runner.run(
                asyncpg.connect(
                    host=str(data / "socket"),
                    port=5432,
                    user="ledger_reader",
                    password=password,
                    database="apply_ledger",
                )
            )
            try:
                value = runner.run(connection.fetchval(query))
                seconds, calls = repeat_briefly(lambda: runner.run(connection.fetchval(query)))
            except (asyncpg.UndefinedTableError, asyncpg.UndefinedColumnError) as error:
                raise MissingFeatureError(str(error)) from error
            finally:
                runner.run(connection.close())
        return value, Cost(seconds / calls)
