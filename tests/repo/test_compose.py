"""The compose file and the Dockerfile match the application. ``test_compose_services`` runs the services."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from ledger.app.settings import load_settings
from scripts.paths import ROOT

SERVICES: dict[str, Any] = yaml.safe_load((ROOT / "docker-compose.yml").read_text(encoding="utf-8"))["services"]


def test_service_dependencies_can_be_satisfied() -> None:
    for name, service in SERVICES.items():
        for other, options in service.get("depends_on", {}).items():
            dependency = SERVICES[other]
            if options["condition"] == "service_healthy":
                assert "healthcheck" in dependency, f"{name} waits for {other}, which has no health check"
            elif options["condition"] == "service_completed_successfully":
                assert dependency["restart"] == "no", f"{name} waits for {other} to exit, but it restarts"


def test_worker_finds_the_mounted_syncs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    runs, syncs, *_ = SERVICES["worker"]["volumes"]
    assert runs.endswith(":/runs"), "scheduled passes write their plans here"
    folder = tmp_path / Path(syncs.split(":")[-2]).relative_to("/home/apply-ledger")
    folder.mkdir(parents=True)
    (folder / "apply-ledger.toml").write_text('[[sync]]\nname = "a"\nconfig_file = "a.yml"\nschedule = "@daily"')
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    assert [sync.config_file for sync in load_settings().sync] == [folder / "a.yml"]


@pytest.mark.parametrize("variable", ["APPLY_LEDGER_CHECKPOINT_KEYS", "APPLY_LEDGER_CHECKPOINT_DIR"])
def test_only_the_worker_has_the_writable_volumes_for_checkpoints(variable: str) -> None:
    folder = SERVICES["worker"]["environment"][variable]
    volume = f"{Path(folder).name}:{folder}"
    assert [name for name, service in SERVICES.items() if volume in service.get("volumes", ())] == ["worker"]
    lines = (ROOT / "Dockerfile").read_text(encoding="utf-8").splitlines()
    assert any(folder in line.split() for line in lines if "--owner apply-ledger" in line), "root would own the volume"


def test_image_copies_existing_files_and_runs_unprivileged() -> None:
    lines = (ROOT / "Dockerfile").read_text(encoding="utf-8").splitlines()
    allowed = set((ROOT / ".dockerignore").read_text(encoding="utf-8").splitlines())
    for line in (line for line in lines if line.startswith("COPY ")):
        for source in line.split()[1:-1]:
            assert (ROOT / source).exists(), source
            assert f"!{source}" in allowed, f"{source} is kept out by .dockerignore"
    assert [line for line in lines if line.startswith("USER ")] == ["USER apply-ledger"]
    assert lines.index("USER apply-ledger") < lines.index('ENTRYPOINT ["apply-ledger"]')


def test_image_is_built_once_and_never_pulled() -> None:
    ours = [service for service in SERVICES.values() if service["image"].startswith("apply-ledger:")]
    assert [service["build"] for service in ours if "build" in service] == ["."]
    assert {service["pull_policy"] for service in ours} == {"never"}


def test_database_is_checked_over_tcp() -> None:
    assert "--host 127.0.0.1" in SERVICES["postgres"]["healthcheck"]["test"][-1]


def test_header_saves_private_passwords_once(tmp_path: Path) -> None:
    paragraphs = (ROOT / "docker-compose.yml").read_text(encoding="utf-8").split("\n#\n")
    (first_step,) = (paragraph for paragraph in paragraphs if paragraph.startswith("# First,"))
    script = "\n".join(line.removeprefix("#") for line in first_step.splitlines()[1:])
    env_file = tmp_path / ".env"

    subprocess.check_call(["sh", "-ec", script], cwd=tmp_path)
    saved = env_file.read_text()
    subprocess.check_call(["sh", "-ec", script], cwd=tmp_path)

    assert re.fullmatch(r"POSTGRES_PASSWORD=\w{48}\nLEDGER_PASSWORD=\w{48}\n", saved)
    assert env_file.read_text() == saved
    assert env_file.stat().st_mode & 0o777 == 0o600
    assert "/.env" in (ROOT / ".gitignore").read_text().splitlines()
