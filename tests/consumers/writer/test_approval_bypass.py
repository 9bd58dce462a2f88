"""Attempts to get a plan applied without an approver, against the real database, API and writer."""

import asyncio
import shutil
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import asyncpg
import pytest
from pydantic import SecretStr

from consumers.writer.settings import WriterSettings
from consumers.writer.writer import BindingWriter
from ledger.app.context import Context
from ledger.app.runs.decisions import approve_plan, reject_plan
from ledger.app.runs.revert_filter import RevertFilter
from ledger.app.runs.submit import send_commit
from ledger.app.settings import Settings
from ledger.app.tokens import Role, generate_token, hash_token, revoke_token
from ledger.core.errors import ForbiddenError, UsageError
from ledger.core.principal import Principal
from ledger.database import errors
from ledger.events.bodies.approvals import PlanDecided
from ledger.events.catalog import EventKind
from ledger.events.commit import PlanCommit, Policy
from ledger.infrahub.destination import InfrahubOpener
from ledger.plan import read_saved_plan
from ledger.review.changes import get_field_changes
from ledger.store.ledger import Ledger
from tests.support.harness.lab import SCHEMA, Lab
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.ledgers.store import connection_to
from tests.support.plans.committed import commit_of, cover, in_order, save
from tests.support.plans.operations import create, delete_nodes
from tests.support.servers.sandbox import RunningSandbox, build_settings_lookup
from tests.support.web.api import BASE, served

WAITING = "approval.requested"


@dataclass
class Site:
    """A destination that requires approval for everything. ``ledger`` has the writer's login, as the API does."""

    pipeline: Pipeline
    dsns: dict[str, str]
    admin: Ledger
    ledger: Ledger
    token: str = ""

    async def create_token(self, name: str, role: Any = "approver", seconds: float | None = None) -> str:
        token = generate_token()
        await self.admin.tokens.create(token.token_id, name=name, role=role, digest=token.digest, seconds=seconds)
        return token.text

    async def sign_in(self, name: str, subject: str) -> str:
        token = generate_token()
        await self.admin.tokens.sign_in(
            token.token_id, digest=token.digest, name=name, subject=subject, roles=["operator", "approver"], seconds=600
        )
        return token.text

    def plan(self, run: str, host: str = "a", **fields: Any) -> PlanCommit:
        root, binding = self.pipeline.root, self.pipeline.binding
        run_dir = save(root, run, [create("LabHost", {"name": host}, {"name": host})], binding=binding)
        return commit_of(root, run_dir, binding=binding, **({"actor": "mallory", "ledger_position": None} | fields))

    async def request(self, run: str = "run", host: str = "a", **fields: Any) -> PlanCommit:
        commit = self.plan(run, host, **fields)
        await self.ledger.inbox.submit_commit(1, commit)
        assert await self.drain(run) == WAITING
        return commit

    async def drain(self, run: str = "run") -> str:
        settings = WriterSettings(artifact_root=self.pipeline.root, require_approval="always", allow_unsafe_fsync=True)
        opener = InfrahubOpener(build_settings_lookup(self.pipeline.settings()))
        writer = BindingWriter(self.dsns["writer"], self.pipeline.binding, opener, settings)
        return (await writer.drain(run, actor="worker")).ending

    async def decide(self, commit: PlanCommit, state: str = "approved", *, token: str = "", reason: str = "ok") -> None:
        kind, checksum = "rejection.lifted" if state == "lifted" else f"plan.{state}", commit.plan_checksum
        await self.ledger.approvals.decide_plan(
            1, commit.run_id, EventKind(kind), checksum, reason=reason, by=SecretStr(token or self.token)
        )

    async def resume(self, by: str = "mallory") -> None:
        await self.ledger.inbox.submit_resume(
            1, run_id="run", principal=Principal(name=by), reason="", policy=Policy(freshness="none")
        )

    async def assert_unwritten(self, ending: str = WAITING) -> None:
        assert (await self.drain(), self.pipeline.mutations()) == (ending, [])

    def build_context(self, **settings: Any) -> Context:
        values: dict[str, Any] = {"cache_dir": self.pipeline.root, "destination": [self.pipeline.binding.model_dump()]}
        return Context(Settings(**values, **settings), ledger=self.admin)


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="bypass-token") as running:
        yield running


@pytest.fixture
async def site(sandbox: RunningSandbox, tmp_path: Path, private_dsns: dict[str, str]) -> AsyncIterator[Site]:
    async with (
        await Ledger.open(private_dsns["admin"], allow_unsafe_fsync=True) as admin,
        await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as writer,
    ):
        site = Site(open_branch(sandbox, tmp_path), private_dsns, admin, writer)
        await admin.bindings.register(site.pipeline.binding)
        site.token = await site.create_token("grace")
        yield site


async def test_only_the_secret_of_an_active_approver_decides(site: Site) -> None:
    commit = await site.request()
    revoked = [await site.create_token("gone", role) for role in ("operator", "approver")]
    await revoke_token(site.build_context(dsn=site.dsns["admin"]), "gone")
    others = [await site.create_token("grace", "operator"), await site.create_token("expired", seconds=1e-6)]
    for token in (*revoked, *others, hash_token(site.token).hex(), site.token[:21] + "A" * 43):
        for state in ("approved", "rejected"):
            with pytest.raises(errors.DecisionForbiddenError):
                await site.decide(commit, state, token=token)
    assert [token.name for token in await site.ledger.tokens.list_all() if token.active] == ["grace", "grace"]
    with pytest.raises(errors.StoreError):
        await site.decide(commit, "superseded")
    await site.assert_unwritten()


async def test_old_snapshot_does_not_revive_a_revoked_token(site: Site) -> None:
    commit = await site.request()
    statement = "select ledger.decide_plan(1, 'run', 'plan.approved', $1, 'ok', $2)"
    async with connection_to(site.dsns["writer"]) as connection:
        await connection.execute("begin isolation level repeatable read")
        await site.admin.tokens.revoke(await connection.fetchval("select token_id from ledger.api_token"))
        with pytest.raises(asyncpg.SerializationError):
            await connection.execute(statement, commit.plan_checksum, site.token)
    await site.assert_unwritten()


async def test_resume_starts_no_waiting_or_rejected_plan(site: Site) -> None:
    commit = await site.request()
    with pytest.raises(errors.ApprovalMissingError):
        await site.resume(by="grace")
    with pytest.raises(errors.CommandRefusedError, match="is not rejected"):
        await site.decide(commit, "lifted")
    for state, word in (("rejected", "rejected"), ("lifted", "reopened")):
        await site.decide(commit, state)
        with pytest.raises(errors.CommandRefusedError):
            await site.resume()
        with pytest.raises(errors.CommandRefusedError, match=f"already {word}"):
            await site.decide(commit)
        await site.ledger.inbox.submit_commit(1, commit)
        await site.assert_unwritten("plan.rejected")


async def test_nobody_approves_what_they_committed_or_resumed(site: Site) -> None:
    commit = site.plan("run", actor=" \uff27race ")
    await site.ledger.inbox.submit_commit(1, commit)
    await site.ledger.inbox.submit_stop(1, run_id="run", principal=Principal(name="mallory"), reason="")
    await site.assert_unwritten("plan.refused")
    await site.resume(by="ada")
    await site.assert_unwritten()
    for token in (site.token, await site.create_token("grace"), await site.create_token("Ada")):
        with pytest.raises(errors.DecisionForbiddenError, match="own commit"):
            await site.decide(commit, token=token)
    await site.decide(commit, "rejected")


@pytest.mark.parametrize("narrows", [None, "another-run"], ids=["ordinary plan", "plan that poses as a remainder"])
async def test_nobody_approves_the_remainder_of_what_they_resumed(site: Site, narrows: str | None) -> None:
    operations = in_order([create("LabHost", {"name": name}, {"name": name}) for name in "ab"])
    root, binding = site.pipeline.root, site.pipeline.binding
    run_dir = save(root, "run", operations, binding=binding, coverage=cover(operations, {}), narrows=narrows)
    await site.ledger.inbox.submit_commit(
        1, commit_of(root, run_dir, binding=binding, actor="mallory", ledger_position=None)
    )
    await site.ledger.inbox.submit_stop(1, run_id="run", principal=Principal(name="mallory"), reason="")
    await site.assert_unwritten("plan.refused")
    await site.resume(by="grace")
    await site.assert_unwritten()
    context = site.build_context(approver_token=site.token)
    remainder = str((await reject_plan(context, "run", reason="no", where=RevertFilter(only=("a",)))).remainder)
    for token in (site.token, await site.create_token("mallory")):
        with pytest.raises(errors.DecisionForbiddenError, match="own commit"):
            await approve_plan(context, remainder, reason="ok", token=SecretStr(token))


@pytest.mark.slow
async def test_approval_covers_only_its_binding_run_and_checksum(site: Site) -> None:
    first = await site.request("first")
    other = await site.admin.bindings.register(first.binding.model_copy(update={"branch": "other"}))
    for binding, checksum in ((other, first.plan_checksum), (1, "0" * 64)):
        with pytest.raises(errors.CommandRefusedError):
            await site.ledger.approvals.decide_plan(
                binding, "first", EventKind.PLAN_APPROVED, checksum, reason="ok", by=SecretStr(site.token)
            )
    await site.decide(first)
    assert await site.drain("first") == "run.applied"
    replay = await site.request("replay", policy=Policy(allow_stale=True))
    assert replay.plan_checksum == first.plan_checksum
    later = await site.request("later", "b", policy=Policy(allow_stale=True))
    with pytest.raises(errors.CommandRefusedError):
        await site.ledger.inbox.submit_commit(1, later.model_copy(update={"run_id": "first"}))
    assert len(site.pipeline.mutations()) == 1


async def test_files_swapped_after_approval_are_refused(site: Site) -> None:
    commit = await site.request()
    await site.decide(commit)
    shutil.rmtree(site.pipeline.root / commit.artifact)
    swapped = site.plan("run", "backdoor")
    await site.assert_unwritten("plan.refused")
    with pytest.raises(errors.CommandRefusedError):
        await site.ledger.inbox.submit_commit(1, commit.model_copy(update={"artifact_digest": swapped.artifact_digest}))
    await site.resume()
    await site.assert_unwritten("plan.refused")


def test_coverage_cannot_hide_a_field_of_a_create(tmp_path: Path) -> None:
    host = create("LabHost", {"name": "a"}, {"name": "a", "note": "harmless", "mtu": 1})
    run_dir = save(tmp_path, "run", [host], coverage=cover([host], {host.target: {"note": (None, "harmless")}}))
    (resource,) = read_saved_plan(run_dir).resources()
    assert [change.field for change in get_field_changes(resource)] == ["mtu", "note"]


async def test_concurrent_decisions_record_one_event(site: Site) -> None:
    commit, reason = await site.request(), 'CHG "1"\n\\ é'
    decisions = (site.decide(commit, state, reason=reason) for state in ("approved", "rejected") * 2)
    assert (await asyncio.gather(*decisions, return_exceptions=True)).count(None) == 2
    grace = Principal(name="grace", proof="token", via=site.token[4:20])
    body = PlanDecided(plan_checksum=commit.plan_checksum, token_id=grace.via, reason=reason, **grace.to_fields())
    assert [item.body async for item in site.ledger.events.iter_all(1, run_id="run")][2:] == [body.canonical_bytes()]


async def test_server_does_not_lend_its_own_token(site: Site) -> None:
    await site.request()
    approvals = site.build_context(approver_token=site.token).on_behalf_of(
        Principal(name="ada", proof="database_login")
    )
    with pytest.raises(errors.DecisionForbiddenError):
        await approve_plan(approvals, "run", reason="ok")
    for reason in (" ", "\0", f"see {site.token}"):
        with pytest.raises(UsageError):
            await approve_plan(approvals, "run", reason=reason, token=SecretStr(site.token))
    await site.assert_unwritten()


async def test_api_needs_an_approver_other_than_the_committer(site: Site) -> None:
    plan = await Lab(site.pipeline).plan("netbox", {"Host": {"a": {}}})
    body = {"expected_checksum": plan.manifest.plan_checksum, "reason": "CHG-1"}
    path = f"{BASE}/bindings/1/runs/{plan.run_id}"
    tokens = {Role.OPERATOR: await site.create_token("grace", "operator"), Role.APPROVER: site.token}
    second = {"Authorization": f"Bearer {await site.create_token('ada')}"}
    commands = site.build_context(kafka={"brokers": "127.0.0.1:1"})
    async with (
        served(site.dsns, commands=commands, tokens=tokens) as api,
        api.client(Role.OPERATOR) as operator,
        api.client(Role.APPROVER) as approver,
    ):
        assert (await operator.post(f"{BASE}/commits", json=body | {"run": plan.run_id})).status_code == 202
        assert (await approver.post(f"{path}/approve", json=body, headers=second)).status_code == 409
        assert await site.drain(plan.run_id) == WAITING
        assert (await approver.get(path)).json()["commit"]["authenticated"]
        for client in (operator, approver):
            assert (await client.post(f"{path}/approve", json=body)).status_code == 403
        assert site.pipeline.mutations() == []
        approved = await approver.post(f"{path}/approve", json=body, headers=second)
    assert (approved.json()["decision"]["actor"], await site.drain(plan.run_id)) == ("ada", "run.applied")


async def test_repeating_a_commit_does_not_resume_the_run_of_another_source(site: Site) -> None:
    pipeline, binding = site.pipeline, site.pipeline.binding
    delete = delete_nodes(pipeline.sandbox.store.branches[pipeline.branch], pipeline.add("LabHost", name="a"))
    run_dir = save(pipeline.root, "run", [delete], binding=binding, source=None)  # It fits a commit of any source.
    commit = commit_of(pipeline.root, run_dir, binding=binding, ledger_position=None, source="netbox")
    await site.ledger.inbox.submit_commit(1, commit)
    await site.assert_unwritten("plan.refused")

    rival = site.build_context().on_behalf_of(Principal(name="rival", proof="token"), sources=frozenset({"other"}))
    repeat = commit.model_copy(update={"source": "other", "policy": Policy(allow_deletes=True)})
    with pytest.raises(ForbiddenError, match="not for source 'netbox'"):
        await send_commit(rival, repeat, rival.settings.get_destination(binding))
    await site.assert_unwritten("plan.refused")


async def test_bound_approver_decides_only_for_its_sources(site: Site) -> None:
    commit = await site.request()
    tokens = {source: generate_token() for source in ("other", commit.source)}
    for source, token in tokens.items():
        await site.admin.tokens.create(
            token.token_id, name=source, role="approver", digest=token.digest, seconds=None, sources=[source]
        )
    for state in ("approved", "rejected"):
        with pytest.raises(errors.DecisionForbiddenError, match="bound to other sources"):
            await site.decide(commit, state, token=tokens["other"].text)
    await site.decide(commit, token=tokens[commit.source].text)
    assert await site.drain() == "run.applied"


@pytest.mark.parametrize("subject", ["issuer#1", None], ids=["signed in", "by name"])
async def test_renaming_oneself_does_not_allow_approving_ones_own_commit(site: Site, subject: str | None) -> None:
    await site.sign_in("ada", "issuer#1")
    commit = await site.request(actor="ada", subject=subject)
    with pytest.raises(errors.DecisionForbiddenError, match="own commit"):
        await site.decide(commit, token=await site.sign_in("countess", "issuer#1"))

    token = await site.sign_in("joan", "issuer#2")
    await site.decide(commit, token=token)
    run = await site.ledger.runs.get(1, "run")
    assert run is not None
    assert run.approver == Principal(name="joan", proof="sign_in", via=token[4:20], subject="issuer#2")


@pytest.mark.parametrize("name", ["ada", "countess", "logged out"])
async def test_revoking_any_name_of_a_person_ends_all_their_sign_ins(site: Site, name: str) -> None:
    await site.sign_in("ada", "issuer#1")
    await site.sign_in("countess", "issuer#1")
    await site.admin.tokens.end_session(await site.sign_in("logged out", "issuer#1"))
    await site.sign_in("joan", "issuer#2")
    await revoke_token(site.build_context(dsn=site.dsns["admin"]), name)
    assert [token.name for token in await site.admin.tokens.list_all() if token.active] == ["grace", "joan"]
