"""The ledger's address is displayed without its password (G12)."""

from __future__ import annotations

import pytest
from pydantic import SecretStr

from ledger.app.context import describe_ledger, redact_dsn
from ledger.app.settings import Settings

SECRET = "canary-77aa"


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    "dsn",
    [
        f"postgresql://me:{SECRET}@db.example:5432/ledger",
        f"postgresql://me:{SECRET}@[::1]:5432/ledger?sslmode=verify-full&password={SECRET}",
        f"postgresql://me:x/{SECRET}@db.example/ledger",
        f"postgresql://me:12/{SECRET}@db.example/ledger",
        f"postgresql://me:x?{SECRET}@db.example/ledger",
        f"postgresql://me:x#{SECRET}@db.example/ledger",
        f"postgresql://me:{SECRET}/x@db.example/ledger",
        f"postgresql://me:{SECRET}@[bad/ledger",
        f"host=db.example user=me password={SECRET}",
        f"postgresql://{SECRET}:{SECRET}",
    ],
)
def test_g12_password_is_hidden_in_any_position(dsn: str) -> None:
    assert SECRET not in redact_dsn(dsn)


def test_user_host_and_database_are_kept() -> None:
    redacted = redact_dsn(f"postgresql://me:{SECRET}@db.example:5432/ledger?sslmode=require&application_name=x")
    assert redacted == "postgresql://me@db.example:5432/ledger?sslmode=require"
    assert redact_dsn(f"postgresql://me:{SECRET}@[::1]:5432/l") == "postgresql://me@[::1]:5432/l"


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("dsn", "redacted"),
    [
        ("postgresql://auditor:hunter2@db.example:5433/ledger", "postgresql://auditor@db.example:5433/ledger"),
        (
            "postgresql://db.example/ledger?password=hunter2&sslmode=require",
            "postgresql://db.example/ledger?sslmode=require",
        ),
        (
            "postgresql://a:hunter2@/ledger?host=%2Fvar%2Frun&passfile=hunter2",
            "postgresql://a@/ledger?host=%2Fvar%2Frun",
        ),
        ("postgresql://a:hun%40ter2@h/l", "postgresql://a@h/l"),
    ],
)
def test_g12_ledger_description_omits_password(dsn: str, redacted: str) -> None:
    assert redact_dsn(dsn) == redacted
    assert redacted in describe_ledger(Settings(dsn=SecretStr(dsn)))
