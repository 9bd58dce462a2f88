"""More deletes than ``max_deletes`` wait for an approver, whatever ``require_approval`` says."""

from typing import Any

import pytest
from pydantic import SecretStr

from ledger.app.reports.audit import verify
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role, create_token
from ledger.core.exit_codes import ExitCode
from ledger.database.errors import DecisionForbiddenError
from tests.support.harness.cli import SYNC
from tests.support.harness.installation import Installation

pytestmark = pytest.mark.slow
WAITS = ExitCode.APPROVAL_MISSING


@pytest.fixture(autouse=True)
def load(site: Installation) -> str:
    """Create the tags a to h under a limit of two deletes, and return that run."""
    site.cli.declare("max_deletes = 2")
    return str(prune(site, "abcdefgh", ExitCode.DONE)["run"]["run_id"])


@pytest.fixture
async def token(site: Installation) -> SecretStr:
    return SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text)


def prune(site: Installation, names: str, exit_code: ExitCode, *options: str) -> Any:
    site.write(names)
    return site.cli.read(exit_code, *SYNC, "--prune", *options)


def request(site: Installation, names: str, *options: str) -> str:
    return str(prune(site, names, WAITS, *options)["held_run"]["run_id"])


def revert(site: Installation, run_id: str, exit_code: ExitCode) -> str:
    plan = site.cli.read(ExitCode.DONE, "revert", run_id)
    site.cli.expect(exit_code, "apply", plan["run"], "--expected-checksum", plan["plan_checksum"], "--allow-deletes")
    return str(plan["run"])


def read_names(site: Installation) -> str:
    return "".join(sorted(site.read()))


async def approve(site: Installation, run_id: str, token: SecretStr | None) -> str:
    await site.app.approve(run_id, reason="Checked.", token=token)
    return (await site.app.wait(run_id)).status


async def is_intact(site: Installation) -> bool:
    return all(report.is_intact for report in (await verify(site.context, log_only=True)).reports)


async def test_approver_can_revert_a_wrong_import(site: Installation, load: str, token: SecretStr) -> None:
    await approve(site, revert(site, load, WAITS), token)
    assert (read_names(site), await is_intact(site)) == ("", True)


async def test_revert_under_a_raised_limit_supersedes_the_one_that_waits(site: Installation, load: str) -> None:
    first = revert(site, load, WAITS)
    site.cli.declare("max_deletes = 8")
    revert(site, load, ExitCode.DONE)
    assert (read_names(site), (await site.app.get_run(first)).status) == ("", "superseded")


@pytest.mark.long
async def test_each_raise_of_the_limit_supersedes_the_request(site: Installation) -> None:
    first = request(site, "abcdx")
    assert (read_names(site), request(site, "abcdx")) == ("abcdefghx", first)
    site.cli.declare("max_deletes = 3")
    second = request(site, "abcdx")
    assert second != first
    assert (await get_sync(site.context, "tags")).waiting_runs == (second,)

    site.cli.declare("max_deletes = 4")
    prune(site, "abcdx", ExitCode.DONE)
    assert (read_names(site), (await get_sync(site.context, "tags")).state) == ("abcdx", "in_sync")
    assert await is_intact(site)


@pytest.mark.long
async def test_operator_releases_a_mass_delete_only_within_the_limit(site: Installation) -> None:
    with pytest.raises(DecisionForbiddenError):
        await approve(site, request(site, "a"), None)
    request(site, "a", "--allow-rowcount-drop")
    site.cli.declare("max_deletes = 7")
    await approve(site, request(site, "a"), None)
    assert (read_names(site), (await get_sync(site.context, "tags")).waiting_runs) == ("a", ())


async def test_raised_limit_releases_nothing_that_another_rule_has_held(site: Installation) -> None:
    site.cli.declare("max_deletes = 2", "require_approval = { deletes = true }")
    first = request(site, "abcde")
    site.cli.declare("max_deletes = 9", 'require_approval = "never"')
    assert request(site, "abcde") == first


@pytest.mark.long
async def test_only_does_not_bring_the_other_deletes_within_the_limit(site: Installation) -> None:
    for options in (("--only", "h"), ("--only", "g"), ()):
        with pytest.raises(DecisionForbiddenError):
            await approve(site, request(site, "abcde", *options), None)
    assert read_names(site) == "abcdefgh"


@pytest.mark.long
async def test_remainder_within_the_limit_waits_until_that_is_raised(site: Installation, token: SecretStr) -> None:
    rejection = await site.app.reject(request(site, "abcde"), reason="In use.", only=["f"], token=token)
    assert request(site, "abcde") == rejection.remainder
    with pytest.raises(DecisionForbiddenError):
        await approve(site, str(rejection.remainder), None)
    site.cli.declare("max_deletes = 3")
    prune(site, "abcde", ExitCode.DONE)
    assert read_names(site) == "abcdef"


async def test_limit_of_zero_overrides_an_approval(site: Installation, token: SecretStr) -> None:
    run_id = request(site, "abcde")
    site.cli.declare("max_deletes = 0")
    site.cli.run(*SYNC)  # This records the limit.
    assert (await approve(site, run_id, token), read_names(site)) == ("refused", "abcdefgh")


async def test_verify_finds_a_writer_that_ignored_the_limit(
    site: Installation, load: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consumers.writer.admission.approval.match_approval_rules", lambda *_: {})
    revert(site, load, ExitCode.DONE)
    assert not await is_intact(site)
