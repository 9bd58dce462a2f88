"""The ``guards`` level of verify detects changed triggers, functions and foreign keys (G8)."""

from __future__ import annotations

import pytest

from ledger.audit.model.report import Level, LevelReport, Status
from ledger.audit.verification.verify import verify_binding
from ledger.store.db.sql_functions import load_expected_functions
from ledger.store.ledger import Ledger
from tests.support.ledgers.recorded_runs import BINDING
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.integration


async def _verify_guards(dsns: dict[str, str]) -> LevelReport:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        report = await verify_binding(ledger, BINDING)
    assert {level.level for level in report.levels if level.total} <= {Level.GUARDS}
    return report.get_level(Level.GUARDS)


async def _verify_after(dsns: dict[str, str], *statements: str) -> LevelReport:
    async with connection_to(dsns["admin"]) as admin:
        for statement in statements:
            await admin.execute(statement)
    return await _verify_guards(dsns)


_TRIGGER = "create trigger refuse_row_change before {} on ledger.plan_operation for each row {} execute function {}"
_PASSES = (
    "create function public.let_pass() returns trigger language plpgsql as $$begin return new; end$$",
    "drop trigger refuse_row_change on ledger.plan_operation",
)
_ENABLE = "alter table ledger.plan_operation enable always trigger refuse_row_change"
_GUARD = "ledger.refuse_change()"
_TRIGGERS = {
    "off": ("alter table ledger.plan_operation disable trigger refuse_truncate",),
    "not for every session": ("alter table ledger.plan_operation enable trigger refuse_row_change",),
    "another function": (*_PASSES, _TRIGGER.format("update or delete", "", "public.let_pass()"), _ENABLE),
    "conditional": (_PASSES[1], _TRIGGER.format("update or delete", "when (false)", _GUARD), _ENABLE),
    "deletes only": (_PASSES[1], _TRIGGER.format("delete", "", _GUARD), _ENABLE),
    "one column only": (_PASSES[1], _TRIGGER.format("delete or update of ordinal", "", _GUARD), _ENABLE),
    "dropped": (_PASSES[1],),
}


@pytest.mark.rules("G8")
@pytest.mark.parametrize("statements", _TRIGGERS.values(), ids=_TRIGGERS)
async def test_g08_weakened_trigger_is_detected(scenario_dsns: dict[str, str], statements: tuple[str, ...]) -> None:
    guards = await _verify_after(scenario_dsns, *statements)
    assert [finding.checked for finding in guards.findings] == ["the guards of ledger.plan_operation"]


_EXTRA_OBJECTS = {
    "a trigger that rewrites": (
        _PASSES[0],
        "create trigger a_helper before insert on ledger.inbox for each row execute function public.let_pass()",
    ),
    "a rule that drops": ("create rule quiet as on insert to ledger.inbox where new.kind = 'stop' do instead nothing",),
    "a policy that hides": (
        "alter table ledger.inbox enable row level security",
        "create policy hides on ledger.inbox using (inbox_id <> 1)",
    ),
    "rows of a table that inherits": ("create table public.more () inherits (ledger.inbox)",),
}


@pytest.mark.rules("G8", "G10")
@pytest.mark.parametrize("statements", _EXTRA_OBJECTS.values(), ids=_EXTRA_OBJECTS)
async def test_g08_extra_trigger_rule_or_policy_is_detected(
    scenario_dsns: dict[str, str], statements: tuple[str, ...]
) -> None:
    async with connection_to(scenario_dsns["admin"]) as admin:
        for statement in statements:
            await admin.execute(statement)
    async with await Ledger.open(scenario_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        guards = (await verify_binding(ledger, BINDING)).get_level(Level.GUARDS)
    assert [finding.checked for finding in guards.findings] == ["the guards of ledger.inbox"]


@pytest.mark.rules("G8")
@pytest.mark.parametrize("url", ["upper(url)", "url || '/'", "'no address'"])
async def test_g08_unnormalised_binding_is_detected(scenario_dsns: dict[str, str], url: str) -> None:
    guards = await _verify_after(
        scenario_dsns,
        f"insert into ledger.binding (url, branch) select {url}, branch from ledger.binding",
    )
    assert [finding.code for finding in guards.findings] == ["BindingNotNormalised"]


@pytest.mark.rules("G8")
async def test_g08_orphaned_rows_are_detected(scenario_dsns: dict[str, str]) -> None:
    guards = await _verify_after(
        scenario_dsns,
        "insert into ledger.event select (jsonb_populate_record(e, '{\"binding_id\": 9}')).* from ledger.event e"
        " where e.position = 1",
    )
    assert [(finding.code, finding.found) for finding in guards.findings] == [("OrphanedRows", "the unknown id 9")]


_FOREIGN_KEYS = {
    "off, and only the guards on again": (
        "alter table ledger.artifact disable trigger all",
        "alter table ledger.artifact enable always trigger refuse_row_change",
        "alter table ledger.artifact enable always trigger refuse_truncate",
    ),
    "dropped": ("alter table ledger.artifact drop constraint artifact_plan_checksum_fkey",),
    "not checked": (
        "alter table ledger.artifact drop constraint artifact_plan_checksum_fkey",
        "alter table ledger.artifact add foreign key (plan_checksum) references ledger.plan (checksum) not valid",
    ),
    "another table": (
        "alter table ledger.artifact drop constraint artifact_plan_checksum_fkey",
        "alter table ledger.artifact add foreign key (plan_checksum) references ledger.plan_seal (checksum)",
    ),
}


@pytest.mark.rules("G8")
@pytest.mark.parametrize("statements", _FOREIGN_KEYS.values(), ids=_FOREIGN_KEYS)
@pytest.mark.slow
async def test_g08_weakened_foreign_key_is_detected(scenario_dsns: dict[str, str], statements: tuple[str, ...]) -> None:
    """Disabling all triggers also disables foreign keys, which an attacker may forget to enable again."""
    guards = await _verify_after(scenario_dsns, *statements)
    assert [finding.checked for finding in guards.findings] == ["the guards of ledger.artifact"]


_REFUSE = "create {or_replace} function {name} returns trigger language plpgsql{path} as $$begin return new; end$$"
_PATH = " set search_path = pg_catalog, pg_temp"
_FUNCTIONS = {
    "another body": (
        _REFUSE.format(or_replace="or replace", name="ledger.refuse_change()", path=_PATH),
        "refuse_change",
    ),
    "extra space": (
        "do $$ declare t text := pg_get_functiondef('ledger.close_command_v1'::regproc); begin"
        " execute replace(t, 'begin', 'begin '); end $$",
        "close_command_v1",
    ),
    "changed search path": ("alter function ledger.append_v1 set search_path = public, ledger", "append_v1"),
    "no search path": ("alter function ledger.append_v1 reset search_path", "append_v1"),
    "security definer": ("alter function ledger.lock_binding security definer", "lock_binding"),
    "overloaded": (
        "create function ledger.lock_binding(text) returns text language sql return '1'",
        "lock_binding",
    ),
    "body as a string": (
        "create or replace function ledger.lp(p_value bytea) returns bytea language sql immutable parallel safe"
        " as 'select p_value'",
        "lp",
    ),
    "none": ("drop function ledger.check_seconds", "check_seconds"),
}


@pytest.mark.rules("G8")
@pytest.mark.parametrize(("statement", "name"), _FUNCTIONS.values(), ids=_FUNCTIONS)
@pytest.mark.slow
async def test_g08_changed_function_is_detected(scenario_dsns: dict[str, str], statement: str, name: str) -> None:
    guards = await _verify_after(scenario_dsns, statement)
    assert [finding.checked for finding in guards.findings] == [f"the function ledger.{name}"]


@pytest.mark.rules("G8")
async def test_g08_all_functions_match_migrations(recorded_dsns: dict[str, str]) -> None:
    async with connection_to(recorded_dsns["admin"]) as admin:
        names = {row[0] for row in await admin.fetch(_NAMES)}
    assert names == set(load_expected_functions())
    guards = await _verify_guards(recorded_dsns)
    assert (guards.status, guards.checked) == (Status.PASSED, 1)


_NAMES = "select proname from pg_proc where pronamespace = 'ledger'::regnamespace"
