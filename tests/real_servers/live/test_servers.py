"""A real Infrahub is recognised at another address."""

import json
import os
from dataclasses import replace
from unittest import mock

import pytest

from ledger import Application
from tests.support.harness.cli import CONFIGURATION, SYNC, accept_test_cluster, run_main
from tests.support.harness.live_program import LiveProgram
from tests.support.proxies.http import http_proxy

pytestmark = pytest.mark.live


async def test_log_continues_at_a_new_address(
    live_program: LiveProgram, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    accept_test_cluster(monkeypatch)
    program = replace(live_program, variables={"APPLY_LEDGER_DSN": private_dsns["admin"]})
    folder, configuration = program.folder, program.folder / "config.yml"
    (folder / "data").mkdir()

    def write(source: str, name: str) -> None:
        (folder / "data/tags.jsonl").write_text(json.dumps({"id": 1, "name": name, "description": source}))
        text = CONFIGURATION.replace("name: tags", f"name: {source}")
        configuration.write_text(f"{text}track_renames: true\nignore_unclaimed: true")

    write("first", "moved")
    async with http_proxy(program.branch.url) as old:
        with mock.patch.dict(os.environ, program.environment | {"INFRAHUB_ADDRESS": old.url}, clear=True):
            async with Application.open() as app:  # A command would block the proxy's event loop.
                assert (await app.sync(configuration)).exit_code == 0

    aliases = f'aliases = ["{old.url}"]'
    refused = run_main(SYNC, cwd=folder, env=program.environment | {"COLUMNS": "400"})
    assert (refused.returncode, aliases in refused.stderr) == (1, True)

    (folder / "apply-ledger.toml").write_text(f'[[destination]]\nurl = "{program.branch.url}"\n{aliases}')
    write("second", "moved")
    assert program.plan(configuration)["conflicts"] == {"open": 1}
    write("first", "moved-and-renamed")
    renamed = program.sync(configuration)
    assert [operation.action for operation in program.operations(renamed["plan"])] == ["update"]
    assert (renamed["run"]["url"], renamed["run"]["state"]) == (old.url, "applied")
    program.verify()
