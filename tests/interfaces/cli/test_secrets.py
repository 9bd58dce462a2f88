"""No secret is stored or shown (G12): secrets are planted, and everything that remains is searched for them."""

import json
import shutil
from dataclasses import asdict
from pathlib import Path

import asyncpg
import httpx
import pyarrow.parquet as parquet
import pytest

from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import plan_checksum
from tests.support.harness.cli import (
    CONFIGURATION,
    PLAN,
    TOKEN,
    CommandLine,
    reviewed,
)
from tests.support.plans.field_schema import field_schema
from tests.support.servers.sandbox import RunningSandbox
from tests.support.web.api import BASE, served

STORED_PASSWORD = "canary-stored-password"
SOURCE_PASSWORD = "canary-source-password"
URL_PASSWORD = "canary-url-password"
QUERY_TOKEN = "canary-query-token"
DSN_PASSWORD = "canary-dsn-password"
CONTROL = "first import"
"""Text that is recorded on purpose, which shows that the search can find something."""

SAFES = CONFIGURATION.replace("BuiltinTag", "LabSafe").replace(
    "      - {name: description, mapping: description}\n", ""
)


def leak_from_commands(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Give the commands every chance to leak a secret, and return what they print."""
    cli.source({"name": "old safe", "code": SOURCE_PASSWORD}, {"name": "new safe", "code": SOURCE_PASSWORD})
    config = cli.folder / "config.yml"
    config.write_text(SAFES + "      - {name: code, mapping: code}\n")
    printed = [cli.expect(3, *PLAN)]  # A Password attribute cannot be mapped.
    config.write_text(SAFES)

    for host in ("infrahub.invalid", "infrahub.invalid:notaport"):
        result = cli.run(*PLAN, INFRAHUB_ADDRESS=f"http://ada:{URL_PASSWORD}@{host}/?token={QUERY_TOKEN}")
        assert result.returncode != 0
        printed.append(result.stderr)
    printed.append(cli.expect(1, "runs", APPLY_LEDGER_DSN=f"postgresql://me:{DSN_PASSWORD}@[bad/ledger"))

    planned = cli.plan()
    with monkeypatch.context() as patched:
        echo_token_in_mutations(patched)
        printed.append(cli.expect(5, "-v", "apply", *reviewed(planned), "--reason", CONTROL))
    assert "rejected the key" in printed[-1]
    printed.append(cli.expect(0, "-v", "resume", planned["run"]))
    printed.append(apply_forged_plan(cli))

    printed.append(cli.expect(0, "show", planned["run"], "--detail"))
    printed.append(cli.expect(0, "snapshot", "--kind", "LabSafe"))
    for command in (("replay", "--output", "ndjson"), ("export", "export"), ("history", "LabSafe", "name=new safe")):
        printed.append(cli.expect(0, *command, "--branch", cli.branch))
    return printed


def echo_token_in_mutations(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the destination answer mutations with an error that quotes the token."""
    send = httpx.AsyncHTTPTransport.handle_async_request

    async def echo(transport: httpx.AsyncHTTPTransport, request: httpx.Request) -> httpx.Response:
        response = await send(transport, request)
        if b"mutation" not in request.content:
            return response
        await response.aclose()
        errors = [{"message": f"rejected the key {TOKEN}", "extensions": {"code": TOKEN}}]
        return httpx.Response(200, stream=httpx.ByteStream(json.dumps({"errors": errors}).encode()), request=request)

    monkeypatch.setattr(httpx.AsyncHTTPTransport, "handle_async_request", echo)


def apply_forged_plan(cli: CommandLine) -> str:
    """Try to apply a plan whose manifest has credentials in its address."""
    planned = cli.plan()
    folder = Path(planned["run_dir"]) / "plan"
    manifest = json.loads((folder / "manifest.json").read_bytes())
    manifest["destination_binding"]["url"] = f"http://ada:{URL_PASSWORD}@infrahub.invalid/?token={QUERY_TOKEN}"
    manifest["plan_checksum"] = plan_checksum(manifest, (folder / "operations.jsonl").read_bytes())
    (folder / "manifest.json").write_bytes(canonical_json_bytes(manifest))
    printed = cli.expect(3, "apply", planned["run"], "--expected-checksum", manifest["plan_checksum"])
    shutil.rmtree(folder.parent)  # The search must not find the forgery itself.
    return printed


def read_files(*folders: Path) -> list[str]:
    texts = []
    for folder in folders:
        for path in filter(Path.is_file, folder.rglob("*")):
            is_table = path.suffix == ".parquet"
            texts.append(str(parquet.read_table(path).to_pylist()) if is_table else path.read_text(errors="replace"))
    return texts


async def read_tables(dsn: str) -> list[str]:
    connection = await asyncpg.connect(dsn)
    try:
        tables = await connection.fetch("select tablename from pg_tables where schemaname = 'ledger'")
        return [str(list(map(tuple, await connection.fetch(f"select * from ledger.{name}")))) for (name,) in tables]
    finally:
        await connection.close()


async def read_pages(cli: CommandLine) -> list[str]:
    run = next(run for run in cli.read(0, "runs") if cli.branch in run["destination"])
    binding = f"/bindings/{run['binding_id']}"
    page = f"{binding}/runs/{run['run_id']}"
    async with served(asdict(cli.get_dsns()), local=True, tokens={}) as site, site.client(None) as client:
        paths = ("/", page, f"{page}/review", f"{BASE}{page}", f"{BASE}{binding}/events")
        return [(await client.get(path)).raise_for_status().text for path in paths]


@pytest.mark.rules("G12", "C24", "C25", "A64")
@pytest.mark.slow
async def test_no_secret_reaches_output_files_ledger_or_pages(
    tmp_path: Path, cli_database: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with RunningSandbox(field_schema(), token=TOKEN) as sandbox:
        cli = CommandLine(tmp_path, sandbox, "canary", cli_database)
        sandbox.store.create_branch(cli.branch)
        sandbox.store.create("LabSafe", {"name": "old safe", "code": STORED_PASSWORD}, branch=cli.branch)
        printed = leak_from_commands(cli, monkeypatch)
        places = {
            "output": printed,
            "files": read_files(tmp_path / "runs", tmp_path / "export"),
            "tables": await read_tables(cli.get_dsns().admin),
            "pages": await read_pages(cli),
        }

    database_passwords = json.loads((cli_database / "credentials.json").read_text()).values()
    secrets = [TOKEN, STORED_PASSWORD, SOURCE_PASSWORD, URL_PASSWORD, QUERY_TOKEN, DSN_PASSWORD, *database_passwords]
    for place, texts in places.items():
        everything = "\n".join(texts)
        assert CONTROL in everything, place
        assert [secret for secret in secrets if secret in everything] == [], place
