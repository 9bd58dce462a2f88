"""No secret is stored or shown (G12).

The tests run in order against one database. Each uses a planted secret, and a final test searches everything that they
printed or stored.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import asyncpg
import pytest

from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import plan_checksum
from ledger.store.embedded import Dsns, EmbeddedPostgres
from scripts.paths import ROOT
from tests.security.secret_leaks import canaries
from tests.security.secret_leaks import stored_data as remains
from tests.security.secret_leaks.canaries import PLANTED, Leak, search
from tests.security.secret_leaks.echoing import ECHOES, EchoingDestination
from tests.security.secret_leaks.workplace import Workplace
from tests.support.plans.field_schema import field_schema
from tests.support.servers.sandbox import RunningSandbox, dump_store

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.rules("G12")]


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(field_schema(), token=canaries.TOKEN) as running:
        running.store.create("LabSafe", {"name": "main safe", "code": canaries.STORED_PASSWORD}, branch="main")
        yield running


@pytest.fixture(scope="module")
def echoing(sandbox: RunningSandbox) -> Iterator[EchoingDestination]:
    with EchoingDestination(sandbox.url) as destination:
        yield destination


@pytest.fixture(scope="module")
def data_dir() -> Iterator[Path]:
    # The server's account must be able to enter every parent folder, which rules out tmp_path under root.
    folder = Path(tempfile.mkdtemp(prefix="apply-ledger-canary-"))
    os.chmod(folder, 0o755)
    yield folder / "ledger"
    asyncio.run(EmbeddedPostgres(folder / "ledger").stop())
    shutil.rmtree(folder)


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory, echoing: EchoingDestination, data_dir: Path) -> Workplace:
    workplace = Workplace(tmp_path_factory.mktemp("canary"), echoing.url, data_dir)
    workplace.prepare()
    return workplace


def test_g12_token_from_each_source_is_used(place: Workplace, echoing: EchoingDestination) -> None:
    planned = place.plan("tags")
    assert canaries.TOKEN in echoing.tokens
    place.run("show", planned["run"])
    place.apply(planned, "--reason", "first import")
    for options, configuration in ((("--config", "with-file.toml"), "tags.yml"), ((), "own-token.yml")):
        echoing.tokens.clear()
        place.run(*options, "plan", "--config-file", configuration, INFRAHUB_API_TOKEN="")
        assert echoing.tokens == {canaries.TOKEN}
    assert "INFRAHUB_API_TOKEN" in place.get_last_stderr()


def test_ff37_echoed_and_typed_credentials_are_not_recorded(place: Workplace, echoing: EchoingDestination) -> None:
    place.write_tags("prod", "echoed")
    planned = place.plan("tags")
    try:
        for number, echo in enumerate(ECHOES.values()):
            echoing.echo, echoing.answered = echo, 0
            if number == 0:
                place.apply(planned, code=5)
            else:
                place.run("resume", planned["run"], "--reason", "once more", code=5)
            assert echoing.answered == 1
    finally:
        echoing.echo = None
    place.run("runs", "show", planned["run"])
    place.run("resume", planned["run"], "--reason", f"the token is {canaries.TOKEN}, see the wiki", code=64)
    assert "SecretInTextError" in place.get_last_stderr()
    place.apply(planned, "--actor", f"me:{canaries.TOKEN}", code=64)


@pytest.mark.parametrize(
    "address",
    [
        f"https://operator:{canaries.USER_INFO}@infrahub.invalid/?token={canaries.QUERY}",
        f"https://operator:{canaries.USER_INFO}@infrahub.invalid:notaport/?token={canaries.QUERY}#{canaries.QUERY}",
    ],
    ids=["an address", "no address"],
)
def test_g12_url_with_credentials_is_rejected(place: Workplace, address: str) -> None:
    assert place.call("plan", "--config-file", "tags.yml", INFRAHUB_ADDRESS=address) != 0
    assert "address" in place.get_last_stderr()
    planted = place.folder / "with-alias.toml"
    planted.write_text(f'[[destination]]\nurl = "{place.url}"\naliases = ["{address}"]\n')
    place.call("--config", planted.name, "runs")
    planted.unlink()


def test_g12_password_attribute_is_not_planned_or_read(place: Workplace, sandbox: RunningSandbox) -> None:
    place.run("plan", "--config-file", "codes.yml", code=3)
    assert "(LabSafe).code" in place.get_last_stderr()
    assert place.plan("safes")["counts"]["none"] == 1
    (safe,) = [item for item in dump_store(sandbox.store, branch="main") if canaries.STORED_PASSWORD in str(item)]
    assert "main safe" in str(safe)


def test_ff37_manifest_with_credentials_is_refused(place: Workplace) -> None:
    place.write_tags("prod", "forged")
    planned = place.plan("tags")
    folder = place.runs / planned["run"] / "plan"
    manifest, operations = (
        json.loads((folder / "manifest.json").read_text()),
        (folder / "operations.jsonl").read_bytes(),
    )
    binding = manifest["destination_binding"]
    forgeries = [
        {**binding, "token": canaries.MANIFEST},
        {**binding, "url": binding["url"].replace("//", f"//operator:{canaries.MANIFEST}@")},
        {**binding, "url": f"{binding['url']}/?token={canaries.MANIFEST}"},
    ]
    for number, forged in enumerate(forgeries):
        document = {**manifest, "destination_binding": forged}
        document["plan_checksum"] = plan_checksum(document, operations)
        (folder / "manifest.json").write_bytes(canonical_json_bytes(document))
        exit_code = place.call("apply", planned["run"], "--expected-checksum", document["plan_checksum"])
        assert exit_code != 0, f"forgery {number}"
    shutil.rmtree(folder.parent)  # The final search must not find the forged files.


_DEFECTIVE = """
import ledger.infrahub.write_surface as surface

def upsert(kind, payload, peers, **options):
    import os
    token = os.environ["INFRAHUB_API_TOKEN"]
    raise RuntimeError("a defect with " + str(kind.kind))

surface.build_upsert = upsert
from ledger.cli.main import run
run()
"""


def test_g12_traceback_hides_secrets(place: Workplace) -> None:
    place.write_tags("prod", "defect")
    planned = place.plan("tags")
    defective = place.folder / "defective.py"
    defective.write_text(_DEFECTIVE)
    arguments = ("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    result = subprocess.run(
        [sys.executable, str(defective), "-v", *arguments],
        cwd=place.folder,
        env={**place.environment, "PYTHONPATH": str(ROOT)},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        check=False,
    )
    place.record("apply with a defect", result.stdout, result.stderr)
    assert result.returncode == 1
    assert b"RuntimeError: a defect with LabTag" in result.stderr


def test_g12_database_passwords_are_hidden(place: Workplace) -> None:
    dsns = asyncio.run(EmbeddedPostgres(place.data_dir).ensure_running())
    own = asyncio.run(_create_role(dsns))
    for command in ("runs", "verify", "migrate"):
        place.run(command, APPLY_LEDGER_DSN=own, APPLY_LEDGER_ADMIN_DSN=dsns.admin)
    for wrong in (
        own.replace(canaries.DSN, canaries.DSN * 2),
        f"postgresql://me:{canaries.DSN}@[::1/nowhere?{canaries.DSN}",
        f"password={canaries.DSN} host=",
    ):
        place.run("runs", code=1, APPLY_LEDGER_DSN=wrong)


async def _create_role(dsns: Dsns) -> str:
    connection = await asyncpg.connect(dsns.admin)
    try:
        await connection.execute(f"create role canary login password '{canaries.DSN}'")
        await connection.execute("grant ledger_writer, ledger_projector to canary")
    finally:
        await connection.close()
    parts = urlsplit(dsns.admin)
    return parts._replace(netloc=f"canary:{canaries.DSN}@{parts.netloc.rpartition('@')[2]}").geturl()


@pytest.mark.parametrize(
    ("number", "command"), [(signal.SIGSEGV, "apply"), (signal.SIGABRT, "work")], ids=["SEGV", "ABRT"]
)
def test_g12_crash_dump_hides_secrets(
    place: Workplace, echoing: EchoingDestination, number: signal.Signals, command: str
) -> None:
    place.write_tags("prod", f"crash of {command}")
    planned = place.plan("tags")
    arguments = (planned["run"], "--expected-checksum", planned["plan_checksum"])
    if command == "work":
        place.run("commit", *arguments, "--reason", "for the service")
    echoing.held.clear()
    echoing.hold = threading.Event()
    process = place.start(command, *(arguments if command == "apply" else ()))
    try:
        assert echoing.held.wait(60)
        place.outputs += remains.read_process(process.pid, environment=False)
        assert canaries.PROXY.encode() in dict(remains.read_process(process.pid))[f"environment of {process.pid}"]
    finally:
        process.send_signal(number)
        stderr = place.wait(process)
        echoing.hold.set()
        echoing.hold = None
    assert process.returncode == -number
    assert b"Fatal Python error" in stderr
    assert b"Current thread" in stderr, "faulthandler wrote a dump"


def test_g12_no_secret_was_printed_or_stored(place: Workplace) -> None:
    """Search what the preceding tests left behind."""
    place.run("runs", "--output", "ndjson")
    place.run("replay", "--output", "ndjson")
    place.run("verify")
    server = EmbeddedPostgres(place.data_dir)
    passwords = json.loads((place.data_dir / "credentials.json").read_text())
    secrets = PLANTED | {f"embedded database's {role}": password for role, password in passwords.items()}
    pid = server.status().pid
    assert pid is not None
    dsns = asyncio.run(server.ensure_running())
    leaks = _find_leaks(secrets, place, dsns, pid)
    assert leaks == [], "\n".join(f"{item.secret} in {item.place}: {item.around}" for item in leaks)


def _find_leaks(secrets: dict[str, str], place: Workplace, dsns: Dsns, pid: int) -> list[Leak]:
    rows = asyncio.run(_read_rows(dsns))
    assert sum(name.startswith("ledger.") for name, _ in rows) > 50, "the ledger was searched"
    left = [*place.iter_outputs(), *remains.read_runs(place.runs), *remains.read_process(pid)]
    assert sum(name.startswith("rows of") for name, _ in left) > 5, "the packed snapshots were searched"
    files = list(remains.read_cluster(place.data_dir))
    for places in (rows, left, files):
        assert search(places, {"control": "first import"}), "the search finds recorded text"
    return search([*rows, *left, *files], secrets)


async def _read_rows(dsns: Dsns) -> list[tuple[str, bytes]]:
    return [item async for item in remains.read_ledger(dsns.admin)]


@pytest.mark.parametrize("name", PLANTED)
def test_search_detects_every_encoding(name: str) -> None:
    for needle in canaries.iter_encodings(PLANTED[name]):
        assert len(needle) >= 12
        assert [item.secret for item in search([("somewhere", b"..." + needle + b"...")], PLANTED)][:1] == [name]
