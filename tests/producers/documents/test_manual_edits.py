"""A document protects what people have entered, as a sync does."""

import json

import pytest

from ledger import DocumentSource, PlanOptions
from ledger.core.exit_codes import ExitCode
from tests.support.harness.installation import Installation

pytestmark = pytest.mark.slow


async def sync(site: Installation, **descriptions: str | None) -> ExitCode:
    value = {name: {"name": name, "description": text} for name, text in descriptions.items()}
    path = site.cli.folder / "tags.ndjson"
    path.write_text(json.dumps({"@type": "reconcile", "object": "BuiltinTag", "value": value}))
    result = await site.app.sync(DocumentSource(path, "git", branch=site.cli.branch), PlanOptions(prune=True))
    return result.exit_code


@pytest.mark.parametrize("stated", ["old", None])
async def test_edit_waits_and_can_be_kept(site: Installation, stated: str | None) -> None:
    await sync(site, a=stated, b="old")
    site.edit("a", "by hand")

    assert await sync(site, a=stated, b="new") is ExitCode.APPROVAL_MISSING
    assert site.read() == {"a": "by hand", "b": "new"}

    [run_id] = (await site.get_status()).waiting_runs
    await site.app.reject(run_id, reason="it stays")
    assert await sync(site, a=stated, b="newer") is ExitCode.DONE
    assert site.read() == {"a": "by hand", "b": "newer"}


async def test_omitted_object_waits_only_if_it_has_an_entered_value(site: Installation) -> None:
    await sync(site, a=None, b="old", c="old", d="old", e="old")
    site.edit("a", "by hand")

    assert await sync(site, c="old", d="old", e="old") is ExitCode.APPROVAL_MISSING
    assert site.read().keys() == set("acde")


async def test_object_that_a_person_made_is_omitted_only_after_a_decision(site: Installation) -> None:
    await sync(site, a="old", b="old")
    site.cli.sandbox.store.create("BuiltinTag", {"name": "c", "description": None}, branch=site.cli.branch)

    assert await sync(site, a="old", b="old") is ExitCode.APPROVAL_MISSING
    assert "c" in site.read()


async def test_manual_deletion_waits_and_can_be_kept(site: Installation) -> None:
    await sync(site, a="old", b="old")
    site.cli.sandbox.store.delete(site.find("a"), branch=site.cli.branch)

    assert await sync(site, a="old", b="new") is ExitCode.APPROVAL_MISSING
    assert site.read() == {"b": "new"}

    [run_id] = (await site.get_status()).waiting_runs
    await site.app.reject(run_id, reason="it stays deleted")
    assert await sync(site, a="old", b="newer") is ExitCode.DONE
    assert site.read() == {"b": "newer"}
