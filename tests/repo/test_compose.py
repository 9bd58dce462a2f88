"""The compose file and the Dockerfile are valid and match the application."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import typer.main
import yaml
from compose_spec import PyCompose

from ledger.app.settings import load_settings
from ledger.cli.main import build_cli
from scripts.paths import ROOT

TEXT = re.sub(r"(?m)^ *#.*$", "", (ROOT / "docker-compose.yml").read_text(encoding="utf-8"))
COMPOSE: dict[str, Any] = yaml.safe_load(TEXT)
SERVICES: dict[str, dict[str, Any]] = COMPOSE["services"]
APP_SERVICES = {name: service for name, service in SERVICES.items() if service["image"] == "apply-ledger:local"}
VARIABLE = re.compile(r"\$\$|\$\{(?P<name>[A-Z_]+)(?::-(?P<default>[^}]*))?\}")


def interpolate(variables: dict[str, str]) -> dict[str, Any]:
    """Return the compose file with ``variables`` substituted."""
    text = VARIABLE.sub(
        lambda reference: (
            "$$" if reference["name"] is None else variables.get(reference["name"]) or reference["default"] or ""
        ),
        TEXT,
    )
    document: dict[str, Any] = yaml.safe_load(text)
    return document


def validate(document: dict[str, Any]) -> PyCompose:
    """Validate against the Compose specification. The validator needs YAML merge keys resolved first."""
    return PyCompose.from_yaml(yaml.safe_dump(document))


@pytest.mark.parametrize("variables", [{}, {"POSTGRES_PORT": "15432", "KAFKA_PORT": "29092", "RUNS": "/srv/runs"}])
def test_compose_file_is_valid(variables: dict[str, str]) -> None:
    assert "$" not in VARIABLE.sub("", TEXT), "unsupported interpolation syntax"
    assert set(validate(interpolate(variables)).service_names()) == set(SERVICES)


@pytest.mark.parametrize(
    "fault",
    [
        ("restart: unless-stopped", "restart: sometimes"),
        ("healthcheck:", "healthcheque:"),
        ("condition: service_healthy", "condition: service_well"),
    ],
)
def test_invalid_compose_file_is_rejected(fault: tuple[str, str]) -> None:
    broken = yaml.safe_dump(interpolate({})).replace(*fault)
    with pytest.raises(ValueError, match=r"services\."):
        PyCompose.from_yaml(broken)


def test_service_dependencies_can_be_satisfied() -> None:
    for name, service in SERVICES.items():
        for other, options in service.get("depends_on", {}).items():
            dependency = SERVICES[other]
            if options["condition"] == "service_healthy":
                assert "healthcheck" in dependency, f"{name} waits for {other}, which has no health check"
            elif options["condition"] == "service_completed_successfully":
                assert dependency["restart"] == "no", f"{name} waits for {other} to exit, but it restarts"
            assert set(dependency.get("profiles", ())) <= set(service.get("profiles", ())), f"{name} needs {other}"
        volumes = [str(volume).split(":")[0] for volume in service.get("volumes", ())]
        assert {volume for volume in volumes if re.fullmatch("[a-z-]+", volume)} <= set(COMPOSE["volumes"])
        assert {config["source"] for config in service.get("configs", ())} <= set(COMPOSE.get("configs", {}))
    assert {"postgres", "kafka", "worker", "api"} <= set(SERVICES)
    assert all("healthcheck" in SERVICES[name] for name in ("postgres", "kafka", "worker", "api"))


@pytest.mark.parametrize("name", APP_SERVICES)
def test_service_command_is_valid(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    arguments = [str(argument) for argument in APP_SERVICES[name]["command"]]
    command = typer.main.get_command(build_cli())
    with pytest.raises(SystemExit) as exc_info:
        command.main([*arguments, "--help"], prog_name="apply-ledger")
    assert exc_info.value.code == 0
    assert f"Usage: apply-ledger {arguments[0]}" in capsys.readouterr().out


@pytest.mark.parametrize("name", APP_SERVICES)
@pytest.mark.rules("G12")
def test_service_environment_is_valid_and_dsn_has_no_password(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    variables = {"INFRAHUB_ADDRESS": "https://infrahub.example.com", "INFRAHUB_API_TOKEN": "t", "LEDGER_PASSWORD": "p"}
    environment = interpolate(variables)["services"][name]["environment"]
    for key, value in environment.items():
        monkeypatch.setenv(key, value or "")
    settings = load_settings(config=None)
    assert bool(settings.destination) == (name in ("worker", "api"))
    assert settings.kafka.is_configured == (name != "migrate")
    for dsn in (settings.dsn, settings.admin_dsn):
        assert dsn is None or re.fullmatch(r"postgresql://[a-z_]+@postgres:5432/apply_ledger", dsn.get_secret_value())


def test_worker_finds_the_mounted_syncs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    runs, syncs = interpolate({})["services"]["worker"]["volumes"]
    assert runs == "runs:/runs", "scheduled passes write their plans here"
    folder = tmp_path / Path(syncs.split(":")[1]).relative_to("/home/apply-ledger")
    folder.mkdir(parents=True)
    (folder / "apply-ledger.toml").write_text('[[sync]]\nname = "a"\nconfig_file = "a.yml"\nschedule = "@daily"')
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    assert [sync.config_file for sync in load_settings().sync] == [folder / "a.yml"]


def test_image_copies_existing_files_and_runs_unprivileged() -> None:
    lines = (ROOT / "Dockerfile").read_text(encoding="utf-8").splitlines()
    allowed = set((ROOT / ".dockerignore").read_text(encoding="utf-8").splitlines())
    for line in (line for line in lines if line.startswith("COPY ")):
        for source in line.split()[1:-1]:
            assert (ROOT / source).exists(), source
            assert f"!{source}" in allowed, f"{source} is kept out by .dockerignore"
    assert [line for line in lines if line.startswith("USER ")] == ["USER apply-ledger"]
    assert lines.index("USER apply-ledger") < lines.index('ENTRYPOINT ["apply-ledger"]')
    assert SERVICES["worker"]["build"] == "."
