"""A file that cannot be reached is an error, and never counts as missing."""

from pathlib import Path

import pytest

from ledger.app.lookup import find_run_directory
from ledger.app.settings import load_settings
from ledger.audit.integrity.keys import KeyFolder
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from producers.documents.model import DocumentRefusedError
from producers.documents.reader import read_files
from producers.errors import SourceUnreadableError
from producers.sources.files import CsvSource, JsonSource
from producers.sources.files.directory import FileSource
from tests.support.harness.permissions import deny_access


@pytest.fixture
def private(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Work in an empty folder that everybody can enter, and return the user's folder of settings in it."""
    tmp_path.chmod(0o755)
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("APPLY_LEDGER_CONFIG", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    folder = tmp_path / "apply-ledger"
    folder.mkdir()
    return folder


def test_missing_folder_of_settings_means_the_defaults(private: Path) -> None:
    private.rmdir()
    assert load_settings().require_reason is False


def test_settings_are_read_from_the_users_folder(private: Path) -> None:
    (private / "apply-ledger.toml").write_text("require_reason = true")
    assert load_settings().require_reason is True


def test_inaccessible_folder_of_settings_is_an_error(private: Path) -> None:
    with deny_access(private), pytest.raises(ConfigurationError, match="Permission denied") as refused:
        load_settings()
    assert str(private / "apply-ledger.toml") in refused.value.message


@pytest.mark.usefixtures("private")
def test_inaccessible_current_folder_is_an_error(tmp_path: Path) -> None:
    with deny_access(tmp_path), pytest.raises(ConfigurationError, match="Permission denied") as refused:
        load_settings()
    assert str(tmp_path / "apply-ledger.toml") in refused.value.message


@pytest.mark.parametrize("link", ["apply-ledger.toml", "apply-ledger/apply-ledger.toml", "apply-ledger"])
def test_broken_link_to_the_settings_is_an_error(private: Path, link: str) -> None:
    if link == private.name:
        private.rmdir()
    Path(link).symlink_to("unmounted")
    with pytest.raises(ConfigurationError, match="No such file"):
        load_settings()


def test_folder_in_place_of_the_settings_is_an_error(private: Path) -> None:
    (private / "apply-ledger.toml").mkdir()  # Docker creates one if the source of a mount is missing.
    with pytest.raises(ConfigurationError, match="Is a directory"):
        load_settings()


def test_document_does_not_lose_an_inaccessible_subfolder(private: Path) -> None:
    (private / "sites").mkdir()
    Path("network").mkdir()
    Path("network").chmod(0o755)
    Path("network/sites").symlink_to("../apply-ledger/sites")
    with deny_access(private), pytest.raises(DocumentRefusedError, match="Permission denied"):
        read_files(Path("network"))


def test_inaccessible_private_key_does_not_count_as_retired(private: Path) -> None:
    keys = KeyFolder(Path("keys"))
    key = keys.create("service")
    Path("keys").chmod(0o755)
    Path("keys/service.key").rename(private / "service.key")
    Path("keys/service.key").symlink_to("../apply-ledger/service.key")
    with deny_access(private), pytest.raises(PermissionError):
        keys.is_active(key)


def test_inaccessible_cache_is_not_reported_as_a_missing_plan(private: Path) -> None:
    with deny_access(private), pytest.raises(ApplyLedgerError, match="Permission denied"):
        find_run_directory(Path(private.name), "netbox/20260101T0000-0123abcd")


def test_inaccessible_source_directory_is_not_reported_as_missing(private: Path) -> None:
    (private / "exports").mkdir()
    with deny_access(private), pytest.raises(ConfigurationError, match="Permission denied"):
        CsvSource(settings={"directory": "exports"}, base_directory=private)


@pytest.mark.parametrize("source_type", [CsvSource, JsonSource])
def test_file_of_an_inaccessible_source_is_not_reported_as_missing(
    private: Path, source_type: type[FileSource]
) -> None:
    (private / f"devices{source_type.SUFFIXES[0]}").touch()
    source = source_type(settings={"directory": "."}, base_directory=private)
    with deny_access(private), pytest.raises(SourceUnreadableError, match="Permission denied"):
        source.count("devices")
