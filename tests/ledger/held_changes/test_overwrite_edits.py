"""A first sync asks before it takes entered values, and ``--overwrite-edits`` answers that question in advance."""

import json
from typing import Any

import pytest

from ledger import DocumentSource, PlanOptions
from ledger.app.sync import passes
from ledger.core.exit_codes import ExitCode
from tests.support.harness.installation import Installation

pytestmark = pytest.mark.slow

OVERWRITE = PlanOptions(overwrite_edits=True, prune=True)


def type_in(site: Installation, **descriptions: str | None) -> None:
    for name, description in descriptions.items():
        site.cli.sandbox.store.create("BuiltinTag", {"name": name, "description": description}, branch=site.cli.branch)


def write(site: Installation, **descriptions: str | None) -> None:
    site.cli.source(*({"id": name, "name": name, "description": text} for name, text in descriptions.items()))


def document(site: Installation, action: str = "upsert", **descriptions: str | None) -> DocumentSource:
    value = {name: {"name": name, "description": text} for name, text in descriptions.items()}
    path = site.cli.folder / "tags.ndjson"
    path.write_text(json.dumps({"@type": action, "object": "BuiltinTag", "value": value}))
    return DocumentSource(path, "git", branch=site.cli.branch)


async def keep_edit_of_a(site: Installation) -> None:
    """Let a person keep a description that no source owns."""
    write(site, a=None, b="old", c="old")
    await site.app.sync("config.yml")
    site.edit("a", "typed")
    write(site, a="old", b="old", c="old")
    result = await site.app.sync("config.yml")
    assert result.held_run is not None
    await site.app.reject(result.held_run.run_id, reason="it stays")


def read_guards(site: Installation) -> str:
    """Return the audit report's section on the guards that people have released, or nothing."""
    report = site.cli.run("history", "-o", "html").stdout
    assert "</html>" in report
    return report.partition('id="guards"')[2].partition("</section>")[0]


async def test_first_sync_makes_one_request_and_applies_the_rest(site: Installation) -> None:
    type_in(site, a="typed", b="typed", c=None)
    write(site, a="new", b="new", c="new", d="new")

    status = await site.sync()

    assert site.read() == {"a": "typed", "b": "typed", "c": "new", "d": "new"}
    assert len(status.waiting_runs) == 1


async def test_first_sync_of_a_second_source_asks_about_a_value_typed_on_a_synced_object(site: Installation) -> None:
    site.cli.source({"name": "a"}, {"name": "b"})
    await site.app.sync("config.yml")
    site.edit("a", "typed")
    site.cli.source({"name": "a", "description": "new"}, {"name": "b", "description": "new"}, name="second")

    assert (await site.app.sync("config.yml")).exit_code is ExitCode.APPROVAL_MISSING
    assert site.read() == {"a": "typed", "b": "new"}


async def test_option_ends_a_waiting_request_and_lets_no_blank_erase_anything(site: Installation) -> None:
    type_in(site, a="typed", b="typed")
    write(site, a="new", b=None)
    await site.sync()

    assert (await site.app.sync("config.yml", OVERWRITE)).exit_code is ExitCode.DONE
    assert site.read() == {"a": "new", "b": "typed"}
    assert not (await site.get_status()).waiting_runs


async def test_option_answers_only_for_its_own_sync(site: Installation) -> None:
    await site.app.sync("config.yml", OVERWRITE)
    site.edit("a", "typed")

    assert (await site.sync()).state == "waiting"
    assert site.read()["a"] == "typed"


async def test_option_releases_a_delete_of_entered_values(site: Installation) -> None:
    write(site, a="old", b="old", c="old")
    await site.app.sync("config.yml")
    site.edit("a", "typed")
    write(site, b="old", c="old")
    assert (await site.app.sync("config.yml", PlanOptions(prune=True))).exit_code is ExitCode.APPROVAL_MISSING

    assert (await site.app.sync("config.yml", OVERWRITE)).exit_code is ExitCode.DONE
    assert site.read().keys() == {"b", "c"}
    assert "--overwrite-edits" in read_guards(site)


async def test_option_makes_a_document_a_mirror(site: Installation) -> None:
    type_in(site, a="typed", b="typed", c="typed")
    await site.app.sync(document(site, "reconcile", a=None, b="new"), OVERWRITE)
    assert site.read() == {"a": None, "b": "new"}


async def test_option_leaves_an_edit_that_was_kept(site: Installation) -> None:
    await keep_edit_of_a(site)
    await site.app.sync("config.yml", OVERWRITE)
    assert site.read()["a"] == "typed"


async def test_option_does_not_delete_an_edit_that_was_kept(site: Installation) -> None:
    await keep_edit_of_a(site)
    write(site, b="old", c="old")

    assert (await site.app.sync("config.yml", OVERWRITE)).exit_code is ExitCode.APPROVAL_MISSING
    assert site.read()["a"] == "typed"


@pytest.mark.parametrize("stated", ["old", "other", None])
async def test_document_asks_about_an_edit_that_was_kept_for_a_sync(site: Installation, stated: str | None) -> None:
    await keep_edit_of_a(site)

    result = await site.app.sync(document(site, a=stated, z="new"), OVERWRITE)

    assert result.exit_code is ExitCode.APPROVAL_MISSING
    assert site.read() == {"a": "typed", "b": "old", "c": "old", "z": "new"}


async def test_document_asks_about_an_edit_that_the_settings_of_a_sync_keep(site: Installation) -> None:
    site.cli.source({"name": "a", "description": None}, on_drift="keep")
    await site.app.sync("config.yml")
    site.edit("a", "typed")

    assert (await site.app.sync(document(site, a=None), OVERWRITE)).exit_code is ExitCode.APPROVAL_MISSING


class TestWithApprovalRule:
    @pytest.fixture
    def settings_toml(self, cli: Any) -> str:
        destination = f'[[destination]]\nurl = "{cli.sandbox.url}"\nbranch = "{cli.branch}"\n'
        return destination + 'require_approval = {kinds = ["BuiltinTag"]}\n'

    async def test_option_does_not_replace_an_approver(self, site: Installation) -> None:
        type_in(site, a="typed")
        assert (await site.app.sync("config.yml", OVERWRITE)).exit_code is ExitCode.APPROVAL_MISSING
        assert site.read() == {"a": "typed"}


async def test_report_and_review_name_whoever_planned_with_the_option(site: Installation) -> None:
    type_in(site, a="typed")
    plan = await site.app.acting_as("ana").plan("config.yml", OVERWRITE)
    site.cli.expect(0, "apply", plan.run, "--expected-checksum", plan.plan_checksum, "--replan", "--actor", "ben")

    assert "Waived in advance with --overwrite-edits, by <bdi>ana</bdi>" in read_guards(site)
    assert "ana has chosen to overwrite" in site.cli.run("show", plan.run_id).stdout


async def test_option_that_answers_nothing_is_no_exception_in_the_report(site: Installation) -> None:
    await site.app.sync("config.yml", OVERWRITE)
    assert "Waived in advance" not in read_guards(site)


# A second plan of the same pass


def edit_before_commit(site: Installation, monkeypatch: pytest.MonkeyPatch, name: str, description: str) -> None:
    """Let a person edit a tag between the next plan and its commit, which makes that plan stale."""
    commit_plan = passes.commit_plan

    async def commit_after_edit(*arguments: Any, **options: Any) -> Any:
        monkeypatch.setattr(passes, "commit_plan", commit_plan)
        site.edit(name, description)
        return await commit_plan(*arguments, **options)

    monkeypatch.setattr(passes, "commit_plan", commit_after_edit)


@pytest.mark.parametrize("name", ["a", "b", "c"], ids=["edited again", "updated", "deleted"])
async def test_second_plan_asks_about_an_edit_that_was_made_meanwhile(
    site: Installation, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    write(site, a="old", b="old", c="old")
    await site.app.sync("config.yml")
    site.edit("a", "typed")
    write(site, a="old", b="new")
    edit_before_commit(site, monkeypatch, name, "typed meanwhile")

    result = await site.app.sync("config.yml", OVERWRITE)

    assert result.exit_code is ExitCode.APPROVAL_MISSING
    assert site.read()[name] == "typed meanwhile"


async def test_second_plan_keeps_the_answer_if_there_is_no_new_edit(
    site: Installation, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(site, a="old", b="old", c="old")
    await site.app.sync("config.yml")
    for name in "abc":
        site.edit(name, "typed")
    write(site, a="old", b="new")
    edit_before_commit(site, monkeypatch, "b", "old")  # The person takes one edit back.

    result = await site.app.sync("config.yml", OVERWRITE)

    assert [run.state for run in result.earlier_runs] == ["refused"]
    assert site.read() == {"a": "old", "b": "new"}
