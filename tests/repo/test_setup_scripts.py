"""The scripts that prepare a machine, run with stand-ins for its programs."""

import shutil
import subprocess
from pathlib import Path

import pytest

from scripts.paths import ROOT

pytestmark = pytest.mark.slow


class Machine:
    """A checkout of the scripts, whose user is not root and has only the programs that a test adds."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.programs = folder / "bin"
        self.programs.mkdir()
        for name in ("bash", "sh", "cp", "dirname", "grep", "mkdir", "mktemp", "mv", "rm", "sed"):
            (self.programs / name).symlink_to(str(shutil.which(name)))
        (folder / "scripts").mkdir()
        for script in ROOT.glob("scripts/*.sh"):
            shutil.copy(script, folder / "scripts")
        shutil.copy(ROOT / ".python-version", folder)
        self.add("id", "echo 1000")

    def add(self, name: str, script: str = "") -> None:
        program = self.programs / name
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)

    def add_python(self, name: str, minor: int) -> None:
        """Add a Python that creates environments, and reports its version."""
        script = f"""
            case "$*" in
            "-m venv "*) mkdir -p "$3/bin" && cp -n "$0" "$3/bin/python" ;;
            *version*) echo {minor} ;;
            esac
        """
        self.add(name, script)

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        environment = {"PATH": str(self.programs), "TMPDIR": str(self.folder)}
        return subprocess.run(["sh", "-c", line], cwd=self.folder, env=environment, capture_output=True, text=True)


CREATE_VENV = "bash scripts/create_venv.sh .venv && .venv/bin/python --version"


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


@pytest.mark.parametrize(
    ("pythons", "chosen"),
    [
        ({"python3": 14}, 14),
        ({"python3": 13, "python3.14": 14}, 14),
        ({"python3": 15, "python3.14": 14}, 14),
    ],
)
def test_declared_python_is_preferred(machine: Machine, pythons: dict[str, int], chosen: int) -> None:
    for name, minor in pythons.items():
        machine.add_python(name, minor)

    result = machine.run(CREATE_VENV)

    assert (result.stdout, result.stderr) == (f"{chosen}\n", "")
    assert not (machine.folder / ".venv/pip.conf").exists()


@pytest.mark.parametrize("name", ["python3", "python3.15"])
def test_newer_python_is_used_with_one_notice(machine: Machine, name: str) -> None:
    machine.add_python(name, 15)

    result = machine.run(CREATE_VENV)

    assert result.stdout == "15\n"
    (notice,) = result.stderr.splitlines()
    assert "do not declare Python 3.15 yet" in notice
    assert "ignore-requires-python = true" in (machine.folder / ".venv/pip.conf").read_text()


def test_named_python_that_is_too_old_is_refused(machine: Machine) -> None:
    machine.add_python("python3", 14)
    machine.add_python("old", 13)

    result = machine.run(f"PYTHON=old {CREATE_VENV}")

    assert result.returncode == 1
    assert "No Python 3.14 or later" in result.stderr


def test_environment_keeps_its_python(machine: Machine) -> None:
    machine.add_python("python3.15", 15)
    machine.run(CREATE_VENV)
    machine.add_python("python3", 14)

    assert machine.run(CREATE_VENV).stdout == "15\n"


def test_environment_with_a_python_that_is_too_old_is_replaced(machine: Machine) -> None:
    machine.add_python("old", 11)
    machine.run("old -m venv .venv")
    machine.add_python("python3", 14)

    assert machine.run(CREATE_VENV).stdout == "14\n"


def test_kafka_demo_needs_only_java_and_maven(machine: Machine) -> None:
    machine.add("java", """echo 'Picked up JAVA_TOOL_OPTIONS: -Xmx1g'; echo 'openjdk version "21.0.4"'""")
    machine.add("mvn")
    recipe = subprocess.check_output(["make", "--dry-run", "demo-kafka"], cwd=ROOT, text=True)
    (step,) = (line for line in recipe.splitlines() if "require.sh" in line)

    result = machine.run(step)

    assert (result.returncode, result.stderr) == (0, "")


def test_printed_sudo_line_can_be_pasted(machine: Machine) -> None:
    machine.add("apt-get", 'echo "$USER: $*"')
    printed = machine.run("bash scripts/require.sh tinyproxy").stderr.splitlines()[-1]
    machine.add("sudo", 'USER=root "$@"')

    calls = machine.run(printed).stdout.splitlines()

    assert calls == ["root: update -qq", "root: install -qq --no-install-recommends tinyproxy-bin"]


def test_program_is_unpacked_without_root_if_the_package_lists_are_current(machine: Machine) -> None:
    machine.add("apt-get")
    machine.add("dpkg-deb", 'mkdir -p "$3/usr/sbin" && echo > "$3/usr/sbin/nginx"')

    machine.run("mkdir -p .venv/bin && bash scripts/require.sh nginx")

    assert (machine.folder / ".venv/bin/nginx").exists()


def test_system_without_apt_is_told_what_to_install(machine: Machine) -> None:
    result = machine.run("bash scripts/require.sh java")

    assert result.returncode == 1
    assert "maven" in result.stderr
    assert "sudo" not in result.stderr
