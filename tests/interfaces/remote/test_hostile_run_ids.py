"""A committer chooses the IDs of her runs, in order to get one approved in place of another."""

import shlex
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from tests.interfaces.remote.service import Service
from tests.support.harness.cli import SCHEMA, TOKEN, CommandLine, hold_database, make_tags, reviewed
from tests.support.harness.workers import run_service
from tests.support.servers.postgres import run_in_thread
from tests.support.servers.sandbox import RunningSandbox
from tests.support.web.api import make_tokens

pytestmark = pytest.mark.slow

REASON = ("--reason", "CHG-1")


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox, hold_database() as database:
        host = CommandLine(tmp_path_factory.mktemp("service"), sandbox, "main", database)
        host.declare('require_approval = "always"')
        tokens = run_in_thread(make_tokens({"admin": host.get_dsns().admin}))
        with run_service(host) as url:
            yield Service(host, url, tokens)


def copy_plan(planned: dict[str, Any], run_id: str) -> str:
    """Save a plan again under another ID, which its checksum does not cover, and return its name."""
    original = Path(planned["run_dir"])
    manifest = shutil.copytree(original, original.with_name(run_id)) / "plan/manifest.json"
    manifest.write_text(manifest.read_text().replace(original.name, run_id))
    return f"{original.parent.name}/{run_id}"


@dataclass(frozen=True)
class Scene:
    """Ada has planned a tag. Mallory has a token for her own source, and has planned another one for that branch."""

    ada: CommandLine
    mallory: CommandLine
    grace: CommandLine
    honest: dict[str, Any]
    hostile: dict[str, Any]

    def plant(self, run_id: str, *options: str) -> None:
        """Let Mallory's plan wait for approval under an ID."""
        self.mallory.expect(7, "apply", copy_plan(self.hostile, run_id), *self.hostile_checksum, *options)

    @property
    def hostile_checksum(self) -> tuple[str, ...]:
        return reviewed(self.hostile)[1:]

    @property
    def honest_checksum(self) -> tuple[str, ...]:
        return reviewed(self.honest)[1:]


@pytest.fixture(params=["token", "login"])
def scene(service: Service, tmp_path: Path, request: pytest.FixtureRequest) -> Scene:
    """Return a scene whose approver, Grace, has only a token or also a database login."""
    ada = service.add_team(tmp_path / "ada")
    ada.source(*make_tags("a"))
    (tmp_path / "mallory").mkdir()
    token = service.host.read(0, "token", "create", ada.branch, "--role", "operator", "--source", "lab")["token"]
    mallory = replace(ada, folder=tmp_path / "mallory", variables=ada.variables | {"APPLY_LEDGER_TOKEN": token})
    mallory.source(*make_tags("m"), name="lab")
    grace = replace(ada, folder=tmp_path) if request.param == "token" else service.host
    grace = replace(grace, variables=grace.variables | service.approver)
    return Scene(ada, mallory, grace, ada.plan(), mallory.plan())


@pytest.mark.long
@pytest.mark.rules("G1")
def test_id_that_is_the_ending_of_another_run_is_ambiguous(scene: Scene) -> None:
    grace, ending = scene.grace, "f" + scene.honest["run_id"][-7:]  # It needs a letter.
    whole = f"20270101T0000-{ending}"
    scene.ada.expect(7, "apply", copy_plan(scene.honest, whole), *scene.honest_checksum)

    scene.plant(ending)
    for command in ("show", "runs show", "resume", "revert", "apply --dry-run", "approve --reason x"):
        assert whole in grace.expect(64, *command.split(), ending), command
    for name in (ending, f"lab/{ending}"):
        assert grace.run("approve", name, *REASON, *scene.honest_checksum).returncode != 0
    assert "another source" in grace.expect(1, "approve", f"mistyped/{ending}", *REASON)
    assert scene.ada.mutations() == 0

    assert f"ID is exactly '{ending}'" in grace.expect(0, "reject", ending, *REASON)
    assert grace.read(0, "runs", "show", f"lab/{ending}")["state"] == "rejected"
    scene.mallory.expect(0, "commit", copy_plan(scene.hostile, ending.upper()), *scene.hostile_checksum)
    assert whole in grace.expect(64, "approve", ending.upper(), *REASON)
    assert grace.read(0, "approve", whole, *REASON)["plan_checksum"] == scene.honest["plan_checksum"]


@pytest.mark.rules("G1")
def test_id_of_a_reviewed_plan_does_not_approve_another_plan(scene: Scene) -> None:
    run_id = scene.honest["run_id"]
    scene.plant(run_id)  # Ada has not committed yet.
    assert "another source" in scene.grace.expect(1, "approve", f"tags/{run_id}", *REASON)

    with_plan = {"INFRAHUB_SYNC_CACHE_DIR": str(scene.ada.folder / "runs")}
    review = scene.grace.expect(0, "show", run_id, **with_plan)
    assert "A different plan has already been submitted" in review
    assert "apply-ledger approve" not in review
    assert "Different plans" in scene.grace.expect(64, "approve", run_id, *REASON, **with_plan)
    assert "different checksum" in scene.grace.expect(3, "approve", run_id, *REASON, *scene.honest_checksum)
    assert scene.ada.mutations() == 0


@pytest.mark.long
@pytest.mark.rules("G1")
def test_run_on_another_destination_is_approved_only_by_naming_that_and_its_plan(scene: Scene) -> None:
    grace, run_id, other = scene.grace, scene.honest["run_id"], f"{scene.ada.branch}-other"
    grace.sandbox.store.create_branch(other)
    scene.mallory.declare("[[destination]]", f'url = "{grace.sandbox.url}"', f'branch = "{other}"')
    scene.plant(run_id, "--branch", other, "--allow-destination-change", "--allow-stale")
    for cache in (grace.folder, scene.mallory.folder):  # The ledger's copy of the plan, and the saved one.
        review = grace.expect(0, "show", run_id, INFRAHUB_SYNC_CACHE_DIR=str(cache / "runs"))
        assert f"destination {grace.sandbox.url} [{other}] planned for" in " ".join(review.split())
        assert "allows a stale plan" in review
        assert "made for another server or branch" in review
    suggested = shlex.split(review.partition("apply-ledger approve")[2].partition("(")[0])
    approve = ("approve", run_id, *REASON)
    assert f"--branch {other}" in grace.expect(64, *approve, *scene.hostile_checksum)

    scene.ada.expect(7, "apply", *reviewed(scene.honest))
    approve_there = (*approve, "--url", grace.sandbox.url, "--branch", other)
    assert "Different plans" in grace.expect(64, *approve_there)
    assert grace.sandbox.store.count("BuiltinTag", branch=other) == 0
    assert grace.read(0, "approve", *suggested, *scene.hostile_checksum)["applied"] == 1


@pytest.mark.long
def test_checksum_selects_an_exact_id_unless_a_longer_one_has_the_same_plan(scene: Scene) -> None:
    ending = scene.honest["run_id"][-8:]
    scene.ada.expect(7, "apply", *reviewed(scene.honest))
    scene.plant(ending)
    assert scene.grace.read(0, "approve", ending, *REASON, *scene.hostile_checksum)["run_id"] == ending

    scene.mallory.expect(0, "commit", *reviewed(scene.hostile))
    twin = scene.hostile["run_id"][-8:]
    copy_plan(scene.hostile, twin)
    scene.mallory.expect(0, "commit", twin, *scene.hostile_checksum, "--allow-stale")
    assert "Several runs" in scene.grace.expect(64, "approve", twin, *REASON, *scene.hostile_checksum)
