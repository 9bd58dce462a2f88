"""The compose file, the Dockerfile and their guides match the application. ``test_compose_services`` runs it."""

import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from ledger.app.settings import load_settings
from scripts.paths import ROOT

SERVICES: dict[str, Any] = yaml.safe_load((ROOT / "docker-compose.yml").read_text(encoding="utf-8"))["services"]
DOCKERFILE = (ROOT / "Dockerfile").read_text(encoding="utf-8").splitlines()
BACKUP_GUIDE = (ROOT / "docs/how-to/backup.md").read_text(encoding="utf-8")


def find_install_command(folder: str) -> str:
    """Return the line of the Dockerfile that creates ``folder``."""
    (command,) = (line for line in DOCKERFILE if "install --directory" in line and folder in line.split())
    return command


def find_script(command: str) -> str:
    """Return the only block of the backup guide that contains ``command``."""
    (script,) = (block for block in BACKUP_GUIDE.split("\n\n") if block.startswith("    ") and command in block)
    return script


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


def test_topics_are_created_from_the_settings_file_of_the_worker() -> None:
    _, syncs, *_ = SERVICES["worker"]["volumes"]
    assert syncs in SERVICES["topics"]["volumes"]


def test_topics_are_created_without_the_credentials_for_the_database_and_infrahub() -> None:
    assert SERVICES["topics"]["environment"].keys().isdisjoint({"PGPASSWORD", "INFRAHUB_API_TOKEN"})


@pytest.mark.parametrize("variable", ["APPLY_LEDGER_CHECKPOINT_KEYS", "APPLY_LEDGER_CHECKPOINT_DIR"])
def test_only_the_worker_has_the_writable_volumes_for_checkpoints(variable: str) -> None:
    folder = SERVICES["worker"]["environment"][variable]
    volume = f"{Path(folder).name}:{folder}"
    assert [name for name, service in SERVICES.items() if volume in service.get("volumes", ())] == ["worker"]
    assert "--owner apply-ledger" in find_install_command(folder), "root would own the volume"


def test_image_copies_existing_files() -> None:
    allowed = set((ROOT / ".dockerignore").read_text(encoding="utf-8").splitlines())
    for line in (line for line in DOCKERFILE if line.startswith("COPY ")):
        for source in line.split()[1:-1]:
            assert (ROOT / source).exists(), source
            assert f"!{source}" in allowed, f"{source} is kept out by .dockerignore"


def test_image_runs_under_the_id_that_owns_existing_volumes() -> None:
    assert [line for line in DOCKERFILE if line.startswith("USER ")] == ["USER 999:999"]
    assert any("useradd --system --uid 999 --gid 999" in line for line in DOCKERFILE)


def test_another_user_can_write_to_the_home_folder_but_cannot_read_the_keys() -> None:
    *_, home = (line.removeprefix("WORKDIR ") for line in DOCKERFILE if line.startswith("WORKDIR "))
    assert any(f"HOME={home}" in line.split() for line in DOCKERFILE), "an unknown user's home would be /"
    assert "--mode 1777" in find_install_command(home)
    assert "--mode 700" in find_install_command("/keys")


def test_image_is_built_once_and_never_pulled() -> None:
    ours = [service for service in SERVICES.values() if service["image"].startswith("apply-ledger:")]
    assert [service["build"] for service in ours if "build" in service] == ["."]
    assert {service["pull_policy"] for service in ours} == {"never"}


def test_database_is_checked_over_tcp_without_a_shell() -> None:
    assert SERVICES["postgres"]["healthcheck"]["test"][:4] == ["CMD", "pg_isready", "--host", "127.0.0.1"]


def test_broker_is_checked_without_a_jvm() -> None:
    address = SERVICES["worker"]["environment"]["APPLY_LEDGER_KAFKA__BROKERS"]
    host, port = address.split(":")
    assert SERVICES["kafka"]["healthcheck"]["test"] == ["CMD", "bash", "-c", f"</dev/tcp/{host}/{port}"]


def test_ports_are_published_only_on_loopback() -> None:
    for name, service in SERVICES.items():
        for port in service.get("ports", ()):
            assert port.startswith("127.0.0.1:"), name


@pytest.mark.parametrize("path", ["examples/deploy/prometheus.yml", "docs/how-to/deployment.md"])
def test_prometheus_scrapes_every_port_that_a_worker_can_take(path: str) -> None:
    (published,) = SERVICES["worker"]["ports"]
    ports = re.fullmatch(r"127\.0\.0\.1:\$\{METRICS_PORTS:-(\d+)-(\d+)\}:(\d+)", published)
    assert ports, "a second worker could not take a fixed port"
    first, last, inside = ports.groups()
    assert f"--metrics-port {inside} --metrics-host 0.0.0.0" in " ".join(SERVICES["worker"]["command"])

    # The target of the probe is a URL.
    (targets,) = re.findall(r'- targets: (?!\["http)(.*)', (ROOT / path).read_text(encoding="utf-8"))
    assert yaml.safe_load(targets) == [f"127.0.0.1:{port}" for port in range(int(first), int(last) + 1)]


@pytest.mark.parametrize("command", ["> backup/keys.tar", "tar -cf backup/settings.tar"])
@pytest.mark.slow
def test_backup_is_private_and_never_overwritten(command: str, tmp_path: Path) -> None:
    stubs = "docker() { echo data; }; tar() { :; }; pg_dump() { :; }"
    script = f"{stubs}; umask 022\n{find_script(command)}"

    first = subprocess.run(["bash", "-c", script], cwd=tmp_path, check=False)
    second = subprocess.run(["bash", "-c", script], cwd=tmp_path, check=False)

    assert (first.returncode, second.returncode) == (0, 1)
    assert [path for path in tmp_path.rglob("*") if path.stat().st_mode & 0o077] == []
    assert "/backup/" in (ROOT / ".gitignore").read_text().splitlines()


def test_restore_reads_every_file_of_the_backup_and_recreates_the_login() -> None:
    backup, restore = BACKUP_GUIDE.split("\n## Restore\n")
    file = re.compile(r"backup/\w+\.\w+")
    assert sorted(file.findall(restore)) == sorted(file.findall(backup))
    assert "create role apply_ledger login in role ledger_writer" in find_script("NEW_SERVER=")
    assert "role" in SERVICES["worker"]["depends_on"], "Compose recreates the login when it runs a worker"


@pytest.mark.slow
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
