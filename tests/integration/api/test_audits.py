"""The audit routes return the same bytes as the audit commands."""

from __future__ import annotations

import io
import json
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.app.tokens import Role
from ledger.audit.checkpoints.checkpoint import Checkpoint, parse_checkpoint
from ledger.audit.checkpoints.keys import KeyFolder
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.events.catalog import PlanSealed, new_event
from ledger.settings.api import ApiLimits
from ledger.store.ledger import Ledger
from tests.support.harness.cli import CommandOnLedger
from tests.support.ledgers.audit_scenario import UPDATED
from tests.support.ledgers.store import connection_to, until
from tests.support.ledgers.tampering import unguarded
from tests.support.web.api import BASE, Served, served

pytestmark = [pytest.mark.integration, pytest.mark.slow]

RED = UPDATED.operations[0].operation_id
BINDING_URL = f"{BASE}/bindings/1"
JSON = {"Content-Type": "application/json"}
UNKNOWN_KEY = SigningKey("stranger", Ed25519PrivateKey.from_private_bytes(bytes(range(1, 33))))


@pytest.fixture
def command(
    audit_dsns: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> CommandOnLedger:
    """Return a command runner on the sample ledger, with one signing key."""
    runner = CommandOnLedger(audit_dsns, tmp_path, monkeypatch, capsys)
    KeyFolder(runner.keys).create("tests")
    return runner


@pytest.fixture
async def api(audit_dsns: dict[str, str], command: CommandOnLedger) -> AsyncIterator[Served]:
    async with served(audit_dsns, keys=command.keys, limits=ApiLimits(requests_per_second=1e6)) as opened:
        yield opened


async def _publish(command: CommandOnLedger) -> dict[str, Any]:
    [result] = json.loads(await command.run("checkpoint", "publish", "--output", "json"))
    published: dict[str, Any] = result
    return published


def _problem(response: httpx.Response) -> tuple[int, str]:
    return response.status_code, response.json()["code"]


@pytest.mark.rules("G6")
@pytest.mark.parametrize("options", [{}, {"at": "5"}, {"at": "2999-01-01"}, {"at": "0"}, {"kind": "BuiltinTag"}])
async def test_g06_state_matches_cli(api: Served, command: CommandOnLedger, options: dict[str, str]) -> None:
    async with api.client(Role.AUDITOR) as client:
        result = await client.get(f"{BINDING_URL}/state", params=options)
        again = await client.get(
            f"{BINDING_URL}/state", params=options, headers={"If-None-Match": result.headers["etag"]}
        )
    arguments = [text for name, value in options.items() for text in (f"--{name}", value)]
    lines = (await command.run("replay", "--state", *arguments, "--output", "ndjson")).splitlines(keepends=True)
    assert result.headers["content-type"] == "application/x-ndjson"
    *http_lines, last = result.text.splitlines(keepends=True)
    assert http_lines == lines
    assert json.loads(last) == {"stream": "state", "complete": True, "records": len(lines) - 1}
    assert (len(lines) > 1) is (options.get("at") != "0")
    assert (again.status_code, again.content) == (304, b"")


@pytest.mark.rules("G6")
@pytest.mark.parametrize("bounds", [("4", "2999-01-01"), ("99", "4"), ("4", "4")])
async def test_g06_diff_matches_cli(api: Served, command: CommandOnLedger, bounds: tuple[str, str]) -> None:
    async with api.client(Role.AUDITOR) as client:
        result = await client.get(f"{BINDING_URL}/state/diff", params={"from": bounds[0], "to": bounds[1]})
    lines = (await command.run("replay", "--diff", *bounds, "--output", "ndjson")).splitlines(keepends=True)
    *http_lines, last = result.text.splitlines(keepends=True)
    assert http_lines == lines
    assert json.loads(last) == {"stream": "state-diff", "complete": True, "records": len(lines) - 1}
    assert (len(lines) > 1) is (bounds != ("4", "4"))


async def test_state_etag_depends_on_query(api: Served) -> None:
    paths = ["state?at=5", "state?at=6", "state?at=5&kind=BuiltinTag", "state", "state/diff?from=5&to=6",
             "state/diff?from=6&to=5"]  # fmt: skip
    async with api.client(Role.AUDITOR) as client:
        tags = [(await client.get(f"{BINDING_URL}/{path}")).headers["etag"] for path in paths]
        late = (await client.get(f"{BINDING_URL}/state", params={"at": "999"})).headers["etag"]
    assert len(set(tags)) == len(paths)
    assert late == tags[3]  # a position past the end means the head


async def test_invalid_requests_return_error_codes(api: Served) -> None:
    async with api.client(Role.AUDITOR) as client:
        for path, expected in {
            f"{BINDING_URL}/state?at=yesterday": (400, "InvalidBoundError"),
            f"{BINDING_URL}/state?at=-1": (400, "InvalidBoundError"),
            f"{BINDING_URL}/state/diff?from=1": (422, "InvalidRequestError"),
            f"{BINDING_URL}/state?until=1": (422, "InvalidRequestError"),
            f"{BINDING_URL}/export?row_group=0": (422, "InvalidRequestError"),
            f"{BASE}/bindings/9/state": (404, "NotFoundError"),
            f"{BASE}/bindings/9/export": (404, "NotFoundError"),
            f"{BINDING_URL}/checkpoints/1": (404, "NotFoundError"),
            f"{BINDING_URL}/checkpoints?cursor=x": (400, "InvalidCursorError"),
            f"{BINDING_URL}/runs/run-update/proofs/op_{'0' * 16}": (404, "OperationNotProvableError"),
            f"{BINDING_URL}/runs/run-update/proofs/{RED}": (409, "NoCheckpointForProofError"),
        }.items():
            assert _problem(await client.get(path)) == expected, path


def _reports(printed: str) -> Any:
    """Return the CLI's reports without the ``verification`` key, which the API omits."""
    return [{name: value for name, value in report.items() if name != "verification"} for report in json.loads(printed)]


@pytest.mark.rules("G8")
async def test_g08_verify_matches_cli(api: Served, command: CommandOnLedger) -> None:
    async with api.client(Role.AUDITOR) as client:
        await _wait_for_projections(client)
        plain = await client.post(f"{BINDING_URL}/verify")
        assert [plain.json()] == _reports(await command.run("verify", "--output", "json"))
        published = await _publish(command)
        note = (command.folder / published["file"]).read_text()
        await _wait_for_projections(client)
        kept = await client.post(f"{BINDING_URL}/verify", json={"checkpoints": [note]})
        file = ("--checkpoint", published["file"])
        [cli_report] = _reports(
            _replace_file_name(await command.run("verify", *file, "--output", "json"), published["file"])
        )
        for http_level, cli_level in zip(kept.json()["levels"], cli_report["levels"], strict=True):
            assert http_level == cli_level
        assert kept.json() == cli_report
        resumed = await client.post(f"{BINDING_URL}/verify", json={"resume_from": note})
    assert plain.json()["holds"] is kept.json()["holds"] is resumed.json()["holds"] is True
    assert (kept.json()["events"], resumed.json()["events"]) == (published["position"] + 1, 1)


async def _wait_for_projections(client: httpx.AsyncClient) -> None:
    """Wait until the projections, which the report covers, have reached the head."""

    async def is_current() -> bool:
        result = (await client.get(BINDING_URL)).json()
        return bool(result["projected_position"] == result["head_position"])

    await until(is_current)


def _replace_file_name(text: str, file: str) -> str:
    """Replace a checkpoint's file name with its name in an HTTP request."""
    return text.replace(file, "checkpoints 0")


@pytest.mark.rules("G8")
async def test_g08_verify_finds_edited_event_and_rewritten_head(
    api: Served, audit_dsns: dict[str, str], command: CommandOnLedger
) -> None:
    published = await _publish(command)
    note = (command.folder / published["file"]).read_text()
    checkpoint = parse_checkpoint(note.encode()).checkpoint
    other = Checkpoint(checkpoint.url, checkpoint.branch, 3, bytes(32), bytes(32), checkpoint.signed_at)
    [signing_key] = KeyFolder(command.keys).load_signing_keys()
    async with api.client(Role.AUDITOR) as client:
        false = await client.post(f"{BINDING_URL}/verify", json={"checkpoints": [other.sign([signing_key])]})
        unsigned = await client.post(f"{BINDING_URL}/verify", json={"checkpoints": [other.sign([UNKNOWN_KEY])]})
        body = {"checkpoints": [note], "keys": [UNKNOWN_KEY.public.to_text()]}
        by_others = await client.post(f"{BINDING_URL}/verify", json=body)
        async with connection_to(audit_dsns["admin"]) as admin, unguarded(admin):
            await admin.execute("update ledger.event set body = replace(body, 'ada', 'eve') where position = 2")
        edited = await client.post(f"{BINDING_URL}/verify", json={})
    assert {response.status_code for response in (false, edited)} == {200}
    assert _findings(false) == {"CheckpointMismatch", "CheckpointTreeMismatch"}
    # An untrusted checkpoint is a request error, not a finding.
    assert [_problem(response) for response in (unsigned, by_others)] == [(409, "NoteNotTrustedError")] * 2
    assert "ChainHash" in _findings(edited)
    assert edited.json()["first_break"]["position"] == 2


def _findings(response: httpx.Response) -> set[str]:
    assert response.json()["holds"] is False
    return {finding["code"] for level in response.json()["levels"] for finding in level["findings"]}


@pytest.mark.rules("G8")
async def test_g08_unusable_checkpoints_are_rejected(
    api: Served, audit_dsns: dict[str, str], command: CommandOnLedger
) -> None:
    published = await _publish(command)
    note = (command.folder / published["file"]).read_text()
    checkpoint = parse_checkpoint(note.encode()).checkpoint
    [signing_key] = KeyFolder(command.keys).load_signing_keys()
    elsewhere = Checkpoint("http://other.example", "main", 3, bytes(32), bytes(32), checkpoint.signed_at).sign(
        [signing_key]
    )
    async with api.client(Role.AUDITOR) as client:
        for body, expected in (
            ({"checkpoints": [elsewhere]}, (409, "CheckpointBindingError")),
            ({"resume_from": elsewhere}, (409, "CheckpointBindingError")),
            ({"checkpoints": [note, "no note"]}, (400, "InvalidEvidenceError")),
            ({"resume_from": "\ud800\n\n"}, (422, "InvalidRequestError")),
            ({"checkpoints": [note], "keys": ["no key"]}, (400, "InvalidEvidenceError")),
            ({"checkpoint": note}, (422, "InvalidRequestError")),
        ):
            response = await client.post(f"{BINDING_URL}/verify", content=json.dumps(body), headers=JSON)
            assert _problem(response) == expected, body
    async with served(audit_dsns, tokens=api.tokens) as keyless, keyless.client(Role.AUDITOR) as client:
        without = await client.post(f"{BINDING_URL}/verify", json={"checkpoints": [note]})
        assert _problem(without) == (409, "NoTrustedKeyError")
        with_key = {"checkpoints": [note], "keys": [signing_key.public.to_text()]}
        assert (await client.post(f"{BINDING_URL}/verify", json=with_key)).json()["holds"]


@pytest.mark.rules("G8")
async def test_g08_checkpoints_match_published_files(
    api: Served, audit_dsns: dict[str, str], command: CommandOnLedger
) -> None:
    first = await _publish(command)
    await _append_seal(audit_dsns)
    second = await _publish(command)
    listed = json.loads(await command.run("checkpoint", "list", "--output", "json"))
    async with api.client(Role.AUDITOR) as client:
        items = await _read_all_pages(client, f"{BINDING_URL}/checkpoints")
        for item, row, published in zip(items, listed, (second, first), strict=True):
            assert {
                name: item[name] for name in ("event", "position", "head_hash", "tree_root", "signed_at", "keys")
            } == {name: row[name] for name in ("event", "position", "head_hash", "tree_root", "signed_at", "keys")}
            note = await client.get(f"{BINDING_URL}/checkpoints/{item['event']}")
            file = command.folder / published["file"]
            assert note.content == file.read_bytes()
            assert note.headers["content-disposition"] == f'attachment; filename="{file.name}"'
            assert note.headers["content-type"].startswith("text/plain")
        async with connection_to(audit_dsns["admin"]) as admin, unguarded(admin):
            await admin.execute("update ledger.event set body = '{}' where position = $1", first["event"])
        forged = await _read_all_pages(client, f"{BINDING_URL}/checkpoints")
        assert [(item["event"], item["readable"]) for item in forged] == [
            (second["event"], True),
            (first["event"], False),
        ]
        assert (await client.get(f"{BINDING_URL}/checkpoints/{first['event']}")).status_code == 404
        keys = (await client.get(f"{BASE}/checkpoint-keys")).json()
    assert keys == json.loads(await command.run("checkpoint", "key", "list", "--output", "json"))


async def _append_seal(dsns: dict[str, str]) -> None:
    """Append an event, so that the next publish creates a new checkpoint."""
    async with await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as ledger:
        [row] = await ledger.list_bindings()
        seal = PlanSealed(plan_checksum="a" * 64, operations_count=0, lines_root="b" * 64)
        event = new_event("plan.sealed", seal, url=row.url, branch=row.branch, n="again")
        await ledger.append_control(row.id, [event])


async def _read_all_pages(client: httpx.AsyncClient, path: str) -> list[dict[str, Any]]:
    """Return all items of a list, requesting one per page."""
    items, cursor = [], None
    while True:
        page = (await client.get(path, params={"limit": 1} | ({"cursor": cursor} if cursor else {}))).json()
        items += page["items"]
        cursor = page["next"]
        if cursor is None:
            return items


@pytest.mark.rules("G8", "C40")
async def test_g08_export_matches_cli_and_verifies_offline(
    api: Served, audit_dsns: dict[str, str], command: CommandOnLedger
) -> None:
    await _publish(command)
    async with api.client(Role.AUDITOR) as client:
        response = await client.get(f"{BINDING_URL}/export", params={"row_group": "10"})
        bare = await client.get(f"{BINDING_URL}/export", params={"ndjson": "false"})
    await command.run("export", "here", "--row-group", "10")
    with tarfile.open(fileobj=io.BytesIO(response.content)) as archive:
        members = archive.getmembers()
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # New in Python 3.11.4.
        archive.extractall(command.folder)
    [name] = {member.name.split("/")[0] for member in members}
    assert response.headers["content-disposition"] == f'attachment; filename="{name}.tar"'
    assert members[-1].name == f"{name}/manifest.json"
    assert {(member.uid, member.gid, member.uname, member.gname, member.mode) for member in members} == {
        (0, 0, "", "", 0o644)
    }
    downloaded, exported = _files(command.folder / name), _files(command.folder / "here")
    manifests = [json.loads(files.pop("manifest.json")) for files in (downloaded, exported)]
    assert downloaded == exported
    assert {**manifests[0], "exported_at": ""} == {**manifests[1], "exported_at": ""}
    key = (await command.run("checkpoint", "key", "public")).strip()
    await command.run("verify", "--export", name, "--key", key)
    with tarfile.open(fileobj=io.BytesIO(bare.content)) as archive:
        assert f"{name}/events.ndjson" not in archive.getnames()


def _files(root: Path) -> dict[str, bytes]:
    return {path.relative_to(root).as_posix(): path.read_bytes() for path in root.rglob("*") if path.is_file()}


@pytest.mark.rules("G8", "G3")
async def test_g08_proof_matches_cli(api: Served, command: CommandOnLedger) -> None:
    await _publish(command)
    await command.run("prove", "run-update", RED, "--to", "proof.json")
    async with api.client(Role.AUDITOR) as client:
        path = f"{BINDING_URL}/runs/run-update/proofs/{RED}"
        response = await client.get(path)
        again = await client.get(path, headers={"If-None-Match": response.headers["etag"]})
    assert response.content == (command.folder / "proof.json").read_bytes()
    assert again.status_code == 304
    (command.folder / "got.json").write_bytes(response.content)
    await command.run("verify", "--proof", "got.json")
