"""TLS contexts verify the server and never log session keys."""

import ssl
from collections.abc import Callable
from pathlib import Path

import pytest

from ledger.core.connection import Route
from ledger.core.connection_settings import ConnectionSettings
from ledger.core.credentials import create_tls_context
from scripts.paths import ROOT

CERTIFICATE = ROOT / "tests/data/localhost.pem"

URL = "https://server.test"

CONTEXTS: dict[str, Callable[[], ssl.SSLContext]] = {
    "system": lambda: Route().build_client_options(URL)["verify"],
    "file": lambda: Route(ConnectionSettings(ca_file=CERTIFICATE)).build_client_options(URL)["verify"],
}


@pytest.mark.rules("G12")
@pytest.mark.parametrize("create_context", CONTEXTS.values(), ids=CONTEXTS)
def test_sslkeylogfile_is_ignored(
    create_context: Callable[[], ssl.SSLContext], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("SSLKEYLOGFILE", str(tmp_path / "keys"))
    ssl.create_default_context()
    (tmp_path / "keys").unlink()  # proves that the default context honours the variable
    context = create_context()
    assert not context.keylog_filename
    assert list(tmp_path.iterdir()) == []
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)


@pytest.mark.rules("G12")
def test_ca_file_replaces_system_store() -> None:
    assert create_tls_context(CERTIFICATE).cert_store_stats()["x509"] == 1


def test_context_matches_standard_library_defaults_except_for_checks_of_form() -> None:
    context, default = create_tls_context(CERTIFICATE), ssl.create_default_context(cafile=CERTIFICATE)
    default.verify_flags &= ~ssl.VERIFY_X509_STRICT
    for name in ("verify_mode", "check_hostname", "verify_flags", "options", "minimum_version", "protocol"):
        assert getattr(context, name) == getattr(default, name), name
