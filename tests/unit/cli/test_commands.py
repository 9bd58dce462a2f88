"""The list of commands and their lazy loading."""

from __future__ import annotations

import subprocess
import sys
from importlib import import_module

import pytest
import typer
from typer.main import get_group

from ledger.cli.main import COMMANDS, SECTIONS, main


def test_every_registered_command_is_listed() -> None:
    for module in {module for module, _ in COMMANDS.values()}:
        app = typer.Typer()
        import_module(f"ledger.cli.commands.{module}").register(app)
        assert set(get_group(app).commands) == {name for name in COMMANDS if COMMANDS[name][0] == module}


def test_help_groups_commands(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"]) == 0
    text = capsys.readouterr().out
    for title, commands in SECTIONS.items():
        section = text.split(f"{title}:\n")[1].split("\n\n")[0]
        assert all(f"  {name} " in section for name, _, _ in commands)


def test_unknown_command_suggests_close_match(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["aply"]) == 64
    assert "did you mean apply" in capsys.readouterr().err


@pytest.mark.parametrize(("arguments", "modules"), [(["--help"], set()), (["plan", "--help"], {"plan"})])
def test_help_imports_no_heavy_library(arguments: list[str], modules: set[str]) -> None:
    code = f"import sys; from ledger.cli.main import main; main({arguments}); print(*sys.modules)"
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    loaded = set(result.stdout.splitlines()[-1].split())
    assert {name.rpartition(".")[2] for name in loaded if name.startswith("ledger.cli.commands.")} == modules
    assert not {"asyncpg", "infrahub_sdk", "ledger.audit", "opentelemetry.sdk", "pyarrow", "fastapi"} & loaded
