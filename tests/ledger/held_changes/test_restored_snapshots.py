"""What a person has entered stays protected after a snapshot, which repeats it, has been restored and released."""

import pytest

from ledger import DocumentSource, PlanOptions
from ledger.core.exit_codes import ExitCode
from tests.support.harness.installation import Installation

pytestmark = pytest.mark.slow

PRUNE = PlanOptions(prune=True)


def write(site: Installation, name: str = "tags", **descriptions: str | None) -> None:
    site.cli.source(*({"name": tag, "description": text} for tag, text in descriptions.items()), name=name)


def release(site: Installation, source: str) -> None:
    site.cli.expect(0, "ownership", "release", source, "--yes", "--branch", site.cli.branch)


async def restore_typed_value(site: Installation, *, is_lost: bool = False) -> None:
    """Type a description on the tag a, take a snapshot, and restore it as the manual says."""
    write(site, a=None, b="old", c="old", d="old")
    await site.app.sync("config.yml")
    site.edit("a", "typed")
    path = site.cli.folder / "all.ndjson"
    path.write_text(site.cli.run("snapshot", "--branch", site.cli.branch, "--kind", "BuiltinTag").stdout)
    if is_lost:
        site.edit("a", "mistake")
    await site.app.sync(DocumentSource(path, "restore", branch=site.cli.branch), PlanOptions(overwrite_edits=True))
    release(site, "restore")


@pytest.mark.parametrize("is_lost", [False, True], ids=["found", "written"])
async def test_blank_leaves_the_restored_value(site: Installation, is_lost: bool) -> None:
    await restore_typed_value(site, is_lost=is_lost)

    assert (await site.app.sync("config.yml")).exit_code is ExitCode.DONE
    assert site.read()["a"] == "typed"


async def test_drift_lists_the_restored_value(site: Installation) -> None:
    await restore_typed_value(site)

    assert "typed" in site.cli.expect(0, "drift", "--branch", site.cli.branch)


async def test_only_the_typed_value_waits_and_syncs_freely_once_confirmed(site: Installation) -> None:
    await restore_typed_value(site)
    write(site, a="new", b="new", c="old", d="old")

    result = await site.app.sync("config.yml")
    assert site.read() == {"a": "typed", "b": "new", "c": "old", "d": "old"}

    await site.app.approve(result.held_run.run_id, reason="the source is right")
    write(site, a="newer", b="new", c="old", d="old")
    await site.app.sync("config.yml")
    assert site.read()["a"] == "newer"


async def test_only_the_delete_of_the_typed_value_waits(site: Installation) -> None:
    await restore_typed_value(site)
    write(site, c="old", d="old", e="new")

    assert (await site.app.sync("config.yml", PRUNE)).exit_code is ExitCode.APPROVAL_MISSING
    assert site.read() == {"a": "typed", "c": "old", "d": "old", "e": "new"}


async def test_values_of_a_retired_sync_are_replaced_without_a_question(site: Installation) -> None:
    write(site, "retired", a="old", b="old")
    await site.app.sync("config.yml")
    release(site, "retired")
    write(site, a="new", b=None)

    assert (await site.app.sync("config.yml")).exit_code is ExitCode.DONE
    assert site.read() == {"a": "new", "b": None}
