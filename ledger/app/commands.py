"""Commands as the front ends receive them, and the validation of their actor and reason."""

from __future__ import annotations

import configparser
import json
import os
import re
import uuid
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Annotated
from urllib.parse import unquote, unquote_plus

from pydantic import BaseModel, ConfigDict, Field, SecretStr

from ledger.app.context import get_embedded_server
from ledger.app.settings import Settings
from ledger.app.tokens import TOKEN_PATTERN
from ledger.core.errors import ApplyLedgerError, ConflictError, SecretInTextError, UsageError
from ledger.events.commit import NAMESPACE, Policy, PolicyChanges
from ledger.plan.canonical import canonical_json_bytes
from producers.config.loader import load_configuration
from producers.config.settings import expand_variables, list_secrets

MAX_DECISION_REASON = 4096


class _Request(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)

    reason: str = Field(
        default="",
        max_length=64 * 1024,
        pattern=r"^[^\x00]*$",
        description="Stored permanently in the ledger.",
        examples=["approved in CHG-4711"],
    )


_Line = Annotated[str, Field(max_length=255, pattern=r"^[^\x00-\x20]+$")]


class CommitRequest(_Request):
    """Apply a reviewed plan."""

    run: str = Field(
        pattern=r"^([A-Za-z0-9][A-Za-z0-9._-]{0,127}/)?[A-Za-z0-9][A-Za-z0-9._-]{0,127}$",
        description="`<sync-name>/<run-id>` in the server's `cache_dir`, or just the run ID.",
        examples=["netbox/20261129T1900-0a1b2c3d"],
    )
    expected_checksum: str = Field(
        pattern=r"^[0-9a-f]{64}$", description="The checksum of the reviewed plan.", examples=["ab" * 32]
    )
    policy: Policy = Policy()
    url: _Line | None = Field(
        default=None,
        description="The declared destination to write to. Defaults to the plan's. Another URL or branch than the"
        " plan's needs `policy.allow_destination_change`.",
    )
    branch: _Line | None = Field(default=None, description="The branch to write to. Defaults to the plan's.")


class ResumeRequest(_Request):
    """Continue a run, optionally with changes to the policy of its commit."""

    policy: PolicyChanges = PolicyChanges()


class StopRequest(_Request):
    """Stop a run after the operation in flight."""


class DecisionRequest(_Request):
    """Approve, reject or reopen a reviewed plan."""

    reason: str = Field(min_length=1, max_length=MAX_DECISION_REASON, examples=["CHG-4711"])
    expected_checksum: str = Field(pattern=r"^[0-9a-f]{64}$", examples=["ab" * 32])


class PauseRequest(_Request):
    """Stop scheduling a sync. The reason is kept until it is unpaused."""


class IdempotencyConflictError(ConflictError):
    """The idempotency key was already used for a different request."""


def derive_command_id(token_id: str | None, key: str | None) -> uuid.UUID | None:
    """Return the command ID for an idempotency key. Keys of different tokens do not collide."""
    if key is None:
        return None
    return uuid.uuid5(NAMESPACE, canonical_json_bytes(["idempotency-key", token_id, key]).decode())


_MIN_SUBSTRING_LENGTH = 8
"""Shorter secrets match only as whole words, because they can occur inside ordinary ones."""
_MIN_WORD_LENGTH = 4

_SECRET_NAME = re.compile(r"(PASSWORD|PASSWD|SECRET|TOKEN|(API|ACCESS|SECRET)_?KEY)$", re.IGNORECASE)
_URL_PASSWORD = re.compile(r"(?:^|://)[^\s/:@]*:(?!//)(\S+)@|[?&](?:ssl)?password=([^&\s]+)")
_PGPASS_PASSWORD = re.compile(r"^(?:(?:\\.|[^:\\\n])*:){4}(.+)$", re.MULTILINE)


class ReasonRequiredError(UsageError):
    """This installation requires a reason for every command."""


def validate_command(
    settings: Settings, *, reason: str, actor: str | None = None, config_file: Path | None = None
) -> None:
    """Check the free text of a commit, resume or stop command.

    Args:
        settings: The installation's settings.
        reason: The reason to record.
        actor: The actor to record, if the caller named one.
        config_file: The sync's configuration, whose credentials are secrets too.

    Raises:
        ReasonRequiredError: The reason is empty and ``require_reason`` is set.
        SecretInTextError: A text contains a credential that this process has access to (G12).
        UsageError: A text cannot be stored.
    """
    if settings.require_reason and not reason.strip():
        raise ReasonRequiredError(
            "A reason is required, because require_reason is set.",
            checked="the reason",
            expected="text, such as a change number",
            found="none",
            next_action="give one with --reason, or in the reason field",
        )
    secrets = {secret.strip() for secret in _find_secrets(settings, config_file)} if reason or actor else set()
    for name, text in (("reason", reason), ("actor", actor or "")):
        if re.search("[\0\ud800-\udfff]", text):
            raise UsageError(
                f"The {name} is not valid UTF-8 text.",
                checked=f"--{name}",
                expected="text in UTF-8",
                found="NUL, or bytes that are not UTF-8",
                next_action="check the locale of this terminal",
            )
        if _contains_secret(text, secrets):
            raise SecretInTextError(
                f"The {name} contains a password or token, which would stay in the ledger forever.",
                checked=f"--{name}",
                expected="text without a credential",
                found="a credential",
                next_action="remove the credential, and replace it if others have seen the text",
            )


def _contains_secret(text: str, secrets: set[str]) -> bool:
    long_secrets = {secret for secret in secrets if len(secret) >= _MIN_SUBSTRING_LENGTH}
    if TOKEN_PATTERN.search(text) or any(secret in text for secret in long_secrets):
        return True
    words = (secret for secret in secrets - long_secrets if len(secret) >= _MIN_WORD_LENGTH)
    return any(re.search(rf"(?<!\w){re.escape(word)}(?!\w)", text) for word in words)


def _find_secrets(settings: Settings, config_file: Path | None) -> Iterator[str]:
    """Yield every credential available to this process. Unreadable ones are reported where they are needed."""
    yield from _extract_secrets(os.environ)
    yield from _extract_secrets({"dsn": settings.dsn, "admin_dsn": settings.admin_dsn, "token": settings.ledger_token})
    yield from _read_credential_files()
    for name in ("OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_TRACES_HEADERS"):
        headers = unquote(os.environ.get(name, ""))
        yield from re.findall(r"(?i)(?:auth|key|token|team)[^=,]*=(?:\w+ )?([^,]+)", headers)
    for destination in settings.destination:
        with suppress(ApplyLedgerError):
            yield destination.read_token(os.environ).get_secret_value()
    with suppress(ApplyLedgerError):
        yield from _extract_secrets({"password": settings.kafka.password})
    if settings.dsn is None:
        with suppress(ApplyLedgerError, OSError, ValueError):
            yield from json.loads(get_embedded_server(settings).status().credentials.read_bytes()).values()
    if config_file is not None:
        with suppress(ApplyLedgerError):
            config = load_configuration(config_file).config
            for name, value in (*config.source.settings.items(), *config.destination.settings.items()):
                with suppress(ApplyLedgerError):
                    setting = expand_variables({name: value}, os.environ)
                    yield from (*_extract_secrets(setting), *list_secrets(setting))
                if name in ("token_env_vars", "password_env_vars") and isinstance(value, list):
                    yield from list_secrets({"token": [os.environ.get(str(variable)) for variable in value]})


def _extract_secrets(values: Mapping[str, object]) -> Iterator[str]:
    """Yield the values that are named like credentials, and the passwords in URLs."""
    for name, value in values.items():
        text = value.get_secret_value() if isinstance(value, SecretStr) else value
        if not isinstance(text, str):
            continue
        if _SECRET_NAME.search(name) and text.lower() not in ("true", "false"):
            yield from list_secrets({"token": text})
        for in_user_info, in_query in _URL_PASSWORD.findall(text):
            yield from (in_user_info, unquote(in_user_info), in_query, unquote_plus(in_query))
        for path in re.findall(r"[?&]passfile=([^&]+)", text):
            yield from _read_pgpass(unquote(path))


def _read_credential_files() -> Iterator[str]:
    """Yield the secrets in the files that the PostgreSQL and S3 clients read."""
    yield from _read_pgpass(os.environ.get("PGPASSFILE") or "~/.pgpass")
    yield _read_optional_file(os.environ.get("AWS_WEB_IDENTITY_TOKEN_FILE") or os.devnull)
    for variable, default in (
        ("PGSERVICEFILE", "~/.pg_service.conf"),
        ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
        ("AWS_CONFIG_FILE", "~/.aws/config"),
    ):
        parser = configparser.RawConfigParser(strict=False)
        with suppress(configparser.Error):
            parser.read_string(_read_optional_file(os.environ.get(variable) or default))
        for section in parser.values():
            yield from _extract_secrets(section)


def _read_pgpass(path: str) -> list[str]:
    return [re.sub(r"\\(.)", r"\1", password) for password in _PGPASS_PASSWORD.findall(_read_optional_file(path))]


def _read_optional_file(path: str) -> str:
    try:
        return Path(os.path.expanduser(path)).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
