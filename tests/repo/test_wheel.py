"""A wheel built from the source archive works outside the checkout, with the newest dependencies that it accepts.

``APPLY_LEDGER_TEST_PYTHON`` names another interpreter to install it for. The installation needs a package index.
"""

import os
import re
import subprocess
import sys
import zipfile
from email import message_from_string
from pathlib import Path

import pytest

from scripts.paths import ROOT
from tests.support.harness.cli import SYNC, CommandLine, make_tags

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the source archive, and return the folder with its unpacked files."""
    folder = tmp_path_factory.mktemp("sdist")
    subprocess.check_call([sys.executable, "-m", "hatchling", "build", "--target", "sdist", "-d", folder], cwd=ROOT)
    [archive] = folder.glob("*.tar.gz")
    subprocess.check_call(["tar", "-xzf", archive], cwd=folder)
    return folder / archive.name.removesuffix(".tar.gz")


@pytest.fixture(scope="module")
def wheel(sources: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    subprocess.check_call([sys.executable, "-m", "hatchling", "build", "--target", "wheel", "-d", folder], cwd=sources)
    return next(folder.glob("*.whl"))


def test_source_archive_has_no_stray_files(sources: Path) -> None:
    code = {"ledger", "producers", "consumers", "sql"}
    documents = {"README.md", "CHANGELOG.md", "LICENSE"}
    added_by_hatchling = {"pyproject.toml", "PKG-INFO", ".gitignore"}

    assert {path.name for path in sources.iterdir()} == code | documents | added_by_hatchling


def test_package_description_has_no_relative_links_or_images(sources: Path) -> None:
    metadata = message_from_string((sources / "PKG-INFO").read_text(encoding="utf-8"))
    description = str(metadata.get_payload())
    targets = re.findall(r"\]\(([^)]+)\)", description)

    assert description.startswith("# apply-ledger")
    assert [target for target in targets if not target.startswith("https://")] == []


def test_wheel_has_the_templates_and_data_files(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        packed = set(archive.namelist())
    for package in ("ledger", "producers", "consumers"):
        for path in (ROOT / package).rglob("*"):
            if path.is_file() and path.suffix != ".pyc":
                assert path.relative_to(ROOT).as_posix() in packed
    for path in (ROOT / "sql").rglob("*.sql"):
        assert f"ledger/database/{path.relative_to(ROOT).as_posix()}" in packed


@pytest.mark.timeout(900)
def test_installed_wheel_syncs_and_verifies(wheel: Path, cli: CommandLine, tmp_path: Path) -> None:
    python = os.environ.get("APPLY_LEDGER_TEST_PYTHON", sys.executable)
    subprocess.check_call(["env", f"PYTHON={python}", "bash", ROOT / "scripts/create_venv.sh", tmp_path / "venv"])
    subprocess.check_call([tmp_path / "venv/bin/pip", "install", "--quiet", "--no-compile", wheel])
    cli.source(*make_tags("ab"))
    cli.get_dsns()  # A database that the wheel had started would lose its programs with the folder.

    def run(*arguments: str) -> str:
        command = [str(tmp_path / "venv/bin/apply-ledger"), *arguments]
        return subprocess.check_output(command, cwd=cli.folder, env=cli.environment, text=True)

    run(*SYNC)
    run("verify")

    assert cli.mutations() == 2
    assert "old" in run("blame", "BuiltinTag", "a")
