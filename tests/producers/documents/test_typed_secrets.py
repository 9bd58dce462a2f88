"""Documents and snapshots neither print nor store a password that somebody has typed into Infrahub."""

import json

import pytest
from pyarrow import parquet

from ledger import DocumentSource, PlanOptions
from ledger.app.sync.passes import SyncResult
from ledger.core.exit_codes import ExitCode
from tests.support.harness.installation import Installation

pytestmark = [pytest.mark.slow, pytest.mark.rules("G12")]

PASSWORD = "Vx7-made-up-41"
TYPED = f"iLO password: {PASSWORD}"
OVERWRITE = PlanOptions(prune=True, overwrite_edits=True)


def write_document(site: Installation, **descriptions: str | None) -> str:
    value = {name: {"name": name, "description": text} for name, text in descriptions.items()}
    path = site.cli.folder / "tags.ndjson"
    path.write_text(json.dumps({"@type": "reconcile", "object": "BuiltinTag", "value": value}))
    return str(path)


async def sync(site: Installation, options: PlanOptions = OVERWRITE, **descriptions: str | None) -> SyncResult:
    write_document(site, **descriptions)
    return await site.app.sync(DocumentSource(site.cli.folder / "tags.ndjson", "git", branch=site.cli.branch), options)


def list_leaks(site: Installation) -> list[str]:
    """Return the files of the saved plans and of the ledger's export that have the password."""
    site.cli.expect(ExitCode.DONE, "export", "evidence")
    files = [*site.cli.folder.glob("runs/*/2*/**/*.*"), *site.cli.folder.glob("evidence/**/*.*")]
    leaks = []
    for path in files:
        content = str(parquet.read_table(path).to_pylist()).encode() if path.suffix == ".parquet" else path.read_bytes()
        if PASSWORD.encode() in content:
            leaks.append(path.name)
    return leaks


@pytest.mark.parametrize("stated", ["old", None, TYPED], ids=["other text", "null", "same text"])
async def test_document_leaves_a_typed_password_alone(site: Installation, stated: str | None) -> None:
    await sync(site, a="old", b="old")
    site.edit("a", TYPED)

    result = await sync(site, a=stated, b="new")

    assert result.exit_code is ExitCode.DONE
    assert site.read() == {"a": TYPED, "b": "new"}
    is_warned = any("BuiltinTag.description is not updated" in warning for warning in result.plan.warnings)
    assert is_warned == (stated != TYPED)
    assert list_leaks(site) == []


async def test_text_that_replaces_the_password_is_an_ordinary_manual_edit(site: Installation) -> None:
    await sync(site, a="old")
    site.edit("a", TYPED)
    await sync(site, a="old")

    site.edit("a", "see the vault")

    assert (await sync(site, PlanOptions(), a="old")).exit_code is ExitCode.APPROVAL_MISSING


async def test_no_output_of_a_plan_has_the_password(site: Installation) -> None:
    await sync(site, a="old", b="old")
    site.edit("a", TYPED)
    document = write_document(site, a="new", b="new")

    for output in (["--detail"], ["--output", "json"], ["--output", "ndjson"]):
        result = site.cli.run("plan", "--document", document, "--name", "git", *output)
        assert result.returncode == ExitCode.DONE
        assert PASSWORD not in result.stdout + result.stderr


async def test_delete_by_a_document_does_not_store_the_password(site: Installation) -> None:
    await sync(site, a="old", b="old", c="old")
    site.edit("a", TYPED)

    await sync(site, b="old", c="old")

    assert "a" not in site.read()
    assert list_leaks(site) == []


async def test_revert_of_a_document_leaves_the_password_alone(site: Installation) -> None:
    await sync(site, a="old", b="old")
    result = await sync(site, a="new", b="new")
    site.edit("a", TYPED)

    revert = await site.app.revert(result.run.run_id)
    await site.app.apply(revert.run_id, expected_checksum=revert.plan_checksum)

    assert site.read() == {"a": TYPED, "b": "old"}
    assert list_leaks(site) == []


async def test_snapshot_lacks_the_password_and_restores_the_rest(site: Installation) -> None:
    store = site.cli.sandbox.store
    store.create("BuiltinTag", {"name": "a", "description": TYPED}, branch=site.cli.branch)
    store.create("BuiltinTag", {"name": "b", "description": "old"}, branch=site.cli.branch)

    snapshot = site.cli.run("snapshot", "--kind", "BuiltinTag")
    assert PASSWORD not in snapshot.stdout + snapshot.stderr
    assert "BuiltinTag.description of 1 object" in snapshot.stderr

    path = site.cli.folder / "all.ndjson"
    path.write_text(snapshot.stdout)
    site.edit("a", "see the vault")
    site.edit("b", "a mistake")
    await site.app.sync(DocumentSource(path, "restore", branch=site.cli.branch), OVERWRITE)
    assert site.read() == {"a": "see the vault", "b": "old"}
