"""Installation of Neo4j with Maven and of Infrahub with uv. It is reused until the pinned versions change."""

import hashlib
import os
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from scripts.servers.infrahub.errors import LiveServerError

HERE = Path(__file__).parent
POM, CONSTRAINTS, PINS = HERE / "pom.xml", HERE / "constraints.txt", HERE / "pins.toml"
PYTHON_VARIABLE = "APPLY_LEDGER_TEST_INFRAHUB_PYTHON"
VENV_VARIABLE = "APPLY_LEDGER_TEST_INFRAHUB_VENV"
_TAIL_LINES = 30


def read_pins() -> dict[str, Any]:
    """Return the pinned versions."""
    return tomllib.loads(PINS.read_text(encoding="utf-8"))


def install(home: Path) -> None:
    """Install missing or outdated jars and packages into ``home``, or raise ``LiveServerError``."""
    home.mkdir(parents=True, exist_ok=True)
    find_java()
    if os.environ.get(VENV_VARIABLE):
        _require_server(find_venv(home))
        _install_jars(home)
        return
    with ThreadPoolExecutor(2) as pool:
        for future in [pool.submit(_install_jars, home), pool.submit(_install_packages, home)]:
            future.result()


def find_venv(home: Path) -> Path:
    """Return the virtual environment that has Infrahub: the one that the user names, or else the pinned one."""
    return Path(os.environ.get(VENV_VARIABLE) or home / "venv").resolve()


def _require_server(venv: Path) -> None:
    if not any(venv.glob("lib/*/site-packages/infrahub_server-*.dist-info")):
        raise LiveServerError(
            f"{VENV_VARIABLE} names {venv}, which is no virtual environment with infrahub-server."
            " Install the server there, or unset the variable to use the pinned version."
        )


def install_services(home: Path) -> None:
    """Install what only the complete server needs into ``home/services``, or raise ``LiveServerError``."""
    services, packages = home / "services", read_pins()["services"]
    if _is_current(services, _digest(*packages)):
        return
    conda = shutil.which("micromamba") or shutil.which("conda")
    if conda is None:
        raise LiveServerError("The complete server takes Redis and RabbitMQ from conda-forge. Install micromamba.")
    shutil.rmtree(services, ignore_errors=True)
    channel = ["--override-channels", "--channel", "conda-forge"]
    _run([conda, "create", "--quiet", "--yes", "--prefix", str(services), *channel, *packages])
    _write_stamp(services, _digest(*packages))


def find_java() -> str:
    """Return the path of Java, or raise ``LiveServerError``."""
    home = os.environ.get("JAVA_HOME")
    path = f"{home}/bin/java" if home else shutil.which("java")
    if path is None or not Path(path).is_file():
        expected = " or ".join(map(str, read_pins()["java"]))
        raise LiveServerError(f"Neo4j needs Java {expected}. On Debian: apt-get install openjdk-17-jre-headless maven")
    return path


def find_python() -> str:
    """Return the path of a Python that Infrahub supports, or raise ``LiveServerError``."""
    versions: list[str] = read_pins()["python"]
    for candidate in _iter_interpreters(versions):
        version = _get_version(candidate)
        if version in versions:
            return candidate
    raise LiveServerError(
        f"Infrahub's server needs Python {' or '.join(versions)} with venv, and none was found. Install one"
        f" (Debian 13: apt-get install python3 python3-venv; elsewhere: uv python install {versions[0]}, or"
        f" pyenv install {versions[0]}) and add it to PATH, or set {PYTHON_VARIABLE}=/path/to/python."
    )


def _iter_interpreters(versions: list[str]) -> Iterator[str]:
    if configured := os.environ.get(PYTHON_VARIABLE):
        yield configured
        return
    pyenv = Path(os.environ.get("PYENV_ROOT", "~/.pyenv")).expanduser()
    managed = Path(os.environ.get("UV_PYTHON_INSTALL_DIR", "~/.local/share/uv/python")).expanduser()
    for version in versions:
        yield from sorted(map(str, pyenv.glob(f"versions/{version}.*/bin/python")), reverse=True)
        yield from sorted(map(str, managed.glob(f"cpython-{version}*/bin/python3")), reverse=True)
        if path := shutil.which(f"python{version}"):
            yield path
    if path := shutil.which("python3"):
        yield path


def _get_version(interpreter: str) -> str:
    """Return the version as ``major.minor``, or an empty string if the interpreter cannot create a venv."""
    code = "import sys, venv, ensurepip; print('%d.%d' % sys.version_info[:2])"
    try:
        process = subprocess.run([interpreter, "-c", code], capture_output=True, text=True, check=False)
    except OSError:
        return ""
    return process.stdout.strip() if process.returncode == 0 else ""


def _install_jars(home: Path) -> None:
    jars = home / "jars"
    if _is_current(jars, _digest(POM.read_text(encoding="utf-8"))):
        return
    shutil.rmtree(jars, ignore_errors=True)
    goal = ["dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={jars}"]
    _run(["mvn", "-B", "-q", "-f", str(POM), "-Dmaven.artifact.threads=16", *goal])
    _write_stamp(jars, _digest(POM.read_text(encoding="utf-8")))


def _install_packages(home: Path) -> None:
    venv, pins = home / "venv", read_pins()
    interpreter = find_python()
    expected = _digest(CONSTRAINTS.read_text(encoding="utf-8"), *pins["packages"], interpreter)
    if _is_current(venv, expected):
        return
    shutil.rmtree(venv, ignore_errors=True)
    _run([interpreter, "-m", "venv", str(venv)])
    _run(
        [str(venv / "bin/python"), "-m", "pip", "install", "--quiet", "--disable-pip-version-check", pins["installer"]]
    )
    options = ["--python", str(venv / "bin/python"), "--compile-bytecode", "--constraint", str(CONSTRAINTS)]
    _run([str(venv / "bin/uv"), "pip", "install", "--quiet", *options, *pins["packages"]])
    _write_stamp(venv, expected)


def _run(command: list[str]) -> None:
    try:
        process = subprocess.run(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
        )
    except OSError as exc:
        raise LiveServerError(f"{command[0]} cannot be run: {exc.strerror}. On Debian: apt-get install maven") from exc
    if process.returncode != 0:
        tail = "\n".join(process.stdout.splitlines()[-_TAIL_LINES:])
        raise LiveServerError(f"{' '.join(command[:4])} … ended with {process.returncode}\n{tail}")


def _digest(*texts: str) -> str:
    return hashlib.sha256("\0".join(texts).encode()).hexdigest()


def _is_current(folder: Path, expected: str) -> bool:
    stamp = folder / ".installed"
    return stamp.is_file() and stamp.read_text(encoding="ascii") == expected


def _write_stamp(folder: Path, expected: str) -> None:
    (folder / ".installed").write_text(expected, encoding="ascii")


if __name__ == "__main__":
    try:
        sys.stdout.write(f"{find_python()}\n")
    except LiveServerError as error:
        sys.exit(str(error))
