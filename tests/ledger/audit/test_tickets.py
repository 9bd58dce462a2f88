"""A ticket or a person of the source finds its own writes and decisions, and only those."""

import csv
import html
import io
import json
from collections.abc import Iterator

import pytest
from pydantic import SecretStr

from ledger.app.tokens import Role, create_token
from ledger.core.errors import UsageError
from tests.support.harness.installation import Installation
from tests.support.servers.logged_source import LoggedServer, serve_sites
from tests.support.web.api import served
from tests.support.web.visitors import visitor

pytestmark = pytest.mark.slow

AMS, BER = 1, 2


@pytest.fixture
def netbox(site: Installation) -> Iterator[LoggedServer]:
    with serve_sites(site.cli.folder) as server:
        yield server


@pytest.fixture
async def token(site: Installation) -> SecretStr:
    return SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text)


async def apply(site: Installation, reason: str = "") -> str:
    plan = await site.app.plan(site.cli.folder / "config.yml")
    return (await site.app.apply(plan.run, expected_checksum=None, reason=reason)).run_id


def request(site: Installation, reason: str = "") -> str:
    """Sync under a rule that holds every change, and return the request."""
    site.cli.declare('require_approval = "always"')
    site.cli.expect(7, "sync", "--yes", "--prune", "--full-extract", "--reason", reason)
    [run_id] = [run["run_id"] for run in site.cli.read(0, "runs") if run["status"] == "waiting"]
    return run_id


def decide(site: Installation, token: SecretStr, *arguments: str) -> None:
    site.cli.expect(0, *arguments, APPLY_LEDGER_APPROVER_TOKEN=token.get_secret_value())


def read_csv(site: Installation, *options: str) -> list[dict[str, str]]:
    result = site.cli.run("history", *options, "-o", "csv")
    assert result.returncode == 0, result.stderr
    return list(csv.DictReader(io.StringIO(result.stdout)))


def find(site: Installation, *options: str) -> set[str]:
    """Return the selected entries, after checking that the history of each object selects the same objects."""
    rows = read_csv(site, *options)
    for name in ("ams", "ber"):
        [history] = json.loads(site.cli.run("history", name, *options, "-o", "json").stdout)
        assert bool(history["entries"] or history["notes"]) == any(row["name"] == name for row in rows), name
    return {f"{row['action']} {row['name']} {row['field']}".strip() for row in rows}


async def test_reason_of_a_run_yields_to_the_changes_that_have_that_ticket(site, netbox) -> None:
    await apply(site)
    netbox.edit_site("ben", "CHG-1", AMS, description="by ben")
    netbox.edit_site("script", "", AMS, facility="F1")
    netbox.edit_site("ana", "CHG-2", BER, description="by ana")

    await apply(site, "CHG-2")

    assert find(site, "--reason", "CHG-2") == {"update ber description"}
    assert find(site, "--reason", "CHG-1") == {"update ams description"}


async def test_reason_of_a_run_selects_only_its_changes_without_a_ticket(site, netbox) -> None:
    await apply(site)
    netbox.edit_site("ben", "CHG-1", AMS, description="by ben")
    netbox.edit_site("ana", "", BER, description="by ana")

    await apply(site, "CHG-2")

    assert find(site, "--reason", "CHG-2") == {"update ber description"}
    assert find(site, "--reason", "CHG-2", "--actor", "ben") == set()


async def test_reason_of_an_approval_finds_what_was_approved_but_reverts_no_other_ticket(site, netbox, token) -> None:
    await apply(site)
    netbox.edit_site("ben", "CHG-1", AMS, description="by ben")
    netbox.edit_site("ana", "CHG-2", BER, description="by ana")
    run_id = request(site, "CHG-3")

    decide(site, token, "approve", run_id, "--reason", "CAB-9 for CHG-2 and CHG-3")

    assert find(site, "--reason", "CAB-9") == {"update ams description", "update ber description"}
    assert find(site, "--reason", "CHG-2") == {"update ber description"}
    assert find(site, "--reason", "CHG-3") == set()
    with pytest.raises(UsageError, match="another reason"):
        await site.app.revert(run_id, only_reason="CAB-9")


async def test_rejected_delete_is_found_by_its_author_and_its_ticket(site, netbox, token, private_dsns) -> None:
    await apply(site)
    netbox.edit_site("ana", "CHG-2", AMS, description="by ana")
    netbox.user, netbox.message = "script", "CHG-7"
    netbox.delete("dcim.sites", {"id": BER})
    run_id = request(site)
    assert find(site, "--actor", "script") == set()

    decide(site, token, "reject", run_id, "--reason", "INC-1")

    assert find(site, "--reason", "INC-1") == {"kept ber", "rejected ams description"}
    assert find(site, "--actor", "script") == {"kept ber"}
    assert find(site, "--reason", "CHG-7") == {"kept ber"}
    assert find(site, "--actor", "grace", "--reason", "CHG-2") == {"rejected ams description"}
    assert find(site, "--actor", "script", "--reason", "CHG-2") == set()
    [row] = read_csv(site, "--actor", "script")
    assert (row["committer"], row["reason"]) == ("grace", "INC-1")
    assert (row["source_edited_by"], row["source_message"]) == ("script", '"CHG-7"')

    statement = 'the delete (in netbox: script, "CHG-7") was rejected'
    assert statement in site.cli.expect(0, "history", "--actor", "script")
    report = html.unescape(site.cli.expect(0, "history", "--actor", "script", "-o", "html"))
    assert statement in report
    assert 'id="refusals"' in report
    async with served(private_dsns) as server, visitor(server, Role.AUDITOR) as user:
        for path in ("/history?actor=script", f"/bindings/1/objects/{row['node_id']}"):
            assert statement in html.unescape((await user.get(path)).text)
        assert run_id in (await user.get("/search?q=CHG-7")).text


async def test_each_rejected_field_has_its_own_author(site, netbox, token) -> None:
    await apply(site)
    netbox.edit_site("ana", "CHG-2", AMS, description="by ana")
    netbox.edit_site("script", "", AMS, facility="F1")

    decide(site, token, "reject", request(site), "--reason", "INC-1")

    assert find(site, "--actor", "script") == {"rejected ams facility"}


async def test_partial_approval_is_no_rejection_and_lends_the_rest_no_ticket(site, netbox, token) -> None:
    await apply(site)
    netbox.edit_site("ana", "CHG-2", AMS, description="by ana")
    netbox.edit_site("script", "", BER, description="shut")

    decide(site, token, "approve", request(site, "CHG-2"), "--only-reason", "CHG-2", "--reason", "needed")

    [write] = read_csv(site, "--actor", "grace")
    assert (write["name"], write["approver"], write["source_edited_by"]) == ("ams", "grace", "ana")
    assert {row["entry"] for row in read_csv(site)} == {"write"}
    assert 'id="refusals"' not in site.cli.expect(0, "history", "-o", "html")

    [rest] = [run["run_id"] for run in site.cli.read(0, "runs") if run["status"] == "waiting"]
    decide(site, token, "approve", rest, "--reason", "this too")

    assert find(site, "--reason", "CHG-2") == {"update ams description"}
