"""API tokens of the form ``alt_<id>_<secret>``.

Only a digest is stored. The secret has 256 random bits, so plain SHA-256 is sufficient. The ID is public and identifies
the token in lists and logs.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from enum import StrEnum
from typing import TYPE_CHECKING, Literal

from pydantic import SecretStr

from ledger.core.errors import NotFoundError, UsageError
from ledger.store.errors import LedgerPermissionError
from ledger.store.ledger import ApiLedger

if TYPE_CHECKING:
    from ledger.app.context import Context
    from ledger.events.commit import PlanCommit
    from ledger.store.tokens import StoredToken, TokenQueries

PREFIX = "alt_"
TOKEN_PATTERN = re.compile(r"alt_([0-9a-f]{16})_([A-Za-z0-9_-]{43})", re.ASCII)
"""The fixed prefix lets secret scanners recognize a leaked token."""


class Role(StrEnum):
    """The role of a token. Operators and approvers can do what auditors can, but not each other's work."""

    READER = "reader"
    AUDITOR = "auditor"
    OPERATOR = "operator"
    APPROVER = "approver"
    TRIGGER = "trigger"
    """Can only ask for a pass of a scheduled sync, as a webhook does."""


@dataclass(frozen=True, slots=True)
class NewToken:
    """A newly generated token. ``text`` is the full token, which is never stored."""

    token_id: str
    text: str = field(repr=False)
    digest: bytes
    expires_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class Caller:
    """An authenticated client. ``token_id`` is None in local mode. Only an approver keeps the token as ``secret``."""

    name: str
    role: Role
    token_id: str | None
    secret: SecretStr | None = None

    def can_decide(self, commit: PlanCommit) -> bool:
        """Return whether to offer this caller the approval of a commit. The database enforces the rule."""
        return self.role is Role.APPROVER and commit.actor.partition(" (token ")[0].lower() != self.name.lower()

    @property
    def can_read_events(self) -> bool:
        """Whether the role may read events, which include the destination's error messages."""
        return self.role not in (Role.READER, Role.TRIGGER)

    @property
    def actor(self) -> str:
        """The name that is recorded with the caller's commands."""
        return self.name if self.token_id is None else f"{self.name} (token {self.token_id})"


def redact_tokens(text: str) -> str:
    """Remove the secret part of every token in ``text``."""
    return TOKEN_PATTERN.sub(rf"{PREFIX}\1_…", text)


def generate_token() -> NewToken:
    """Generate a random token."""
    token_id = secrets.token_hex(8)
    text = f"{PREFIX}{token_id}_{secrets.token_urlsafe(32)}"
    return NewToken(token_id, text, hash_token(text))


def hash_token(text: str) -> bytes:
    """Return the digest that is stored in place of a token."""
    return hashlib.sha256(text.encode()).digest()


def parse_token_id(text: str) -> str | None:
    """Return the ID part of a token, or None if ``text`` is not a token."""
    match = TOKEN_PATTERN.fullmatch(text)
    return match[1] if match else None


def is_valid_token(text: str, stored: StoredToken | None) -> bool:
    """Return whether ``text`` matches an active stored token. The comparison takes constant time."""
    expected = bytes(32) if stored is None else stored.digest
    return hmac.compare_digest(hash_token(text), expected) and stored is not None and stored.active


class TokenVerifier:
    """Resolves tokens to callers. Nothing is cached, so revoking a token takes effect immediately."""

    def __init__(self, store: TokenQueries) -> None:
        self._store = store

    async def verify(self, token: str) -> Caller | None:
        """Return the owner of a token, or None if it is invalid, expired or revoked."""
        token_id = parse_token_id(token)
        stored = None if token_id is None else await self._store.get_token(token_id)
        if stored is None or not is_valid_token(token, stored):
            return None
        caller = _build_caller(stored)
        return replace(caller, secret=SecretStr(token)) if caller.role == Role.APPROVER else caller

    async def get_caller(self, token_id: str | None) -> Caller | None:
        """Return the owner of a previously verified token, or None if it is no longer active."""
        stored = None if token_id is None else await self._store.get_token(token_id)
        return _build_caller(stored) if stored is not None and stored.active else None

    async def record_use(self, token_id: str) -> None:
        """Update a token's last-used time, unless the database login is read-only."""
        with suppress(LedgerPermissionError):
            await self._store.record_token_use(token_id)


@dataclass(frozen=True, slots=True)
class TokenInfo:
    """The public details of a stored token."""

    token_id: str
    name: str
    role: str
    state: Literal["active", "revoked", "expired"]
    created_by: str
    created_at: datetime
    expires_at: datetime | None
    last_used_at: datetime | None


class Tokens:
    """Creates, lists and revokes API tokens."""

    def __init__(self, context: Context) -> None:
        self._context = context

    async def create(self, name: str, role: Role, *, days: float | None = None) -> NewToken:
        """Create a token that expires after ``days``, or never. Its text cannot be retrieved later.

        Raises:
            UsageError: The name is invalid.
            TokenNameTakenError: An active token has this name.
            LedgerPermissionError: The role is approver, and the login is not the database administrator's.
        """
        if not name.strip() or not name.isprintable() or len(name.encode()) > 128:
            raise UsageError(
                "A token name must be 1 to 128 bytes of printable text.",
                checked="the token name",
                expected="1 to 128 bytes of printable text",
                found="a blank, unprintable or longer name",
                next_action="choose a different name",
            )
        token, seconds = generate_token(), None if days is None else days * 86400
        admin = role is Role.APPROVER and (await self._context.get_dsns()).admin
        async with await ApiLedger.open(admin) if admin else nullcontext(await self._context.get_ledger()) as ledger:
            expires_at = await ledger.create_token(
                token.token_id, name=name, role=role.value, digest=token.digest, seconds=seconds
            )
        return replace(token, expires_at=expires_at)

    async def revoke(self, id_or_name: str) -> TokenInfo:
        """Revoke a token, or raise ``NotFoundError``. A name refers to all of its active tokens."""
        matches = [token for token in await self.list() if id_or_name in (token.token_id, token.name)]
        if not matches:
            # The argument is not quoted, because it may be the token itself.
            raise NotFoundError(
                "No token has this ID or name.",
                checked="the token",
                expected="the ID or name of an existing token",
                found="no match",
                next_action="list the tokens with `apply-ledger token list`",
            )
        *others, token = [token for token in matches if token.state == "active"] or matches[-1:]
        ledger = await self._context.get_ledger()
        for other in others:
            await ledger.revoke_token(other.token_id)
            self._context.reporter.info(f"Revoked token {other.token_id} ({other.name}).")
        await ledger.revoke_token(token.token_id)
        return replace(token, state="revoked")

    async def list(self) -> list[TokenInfo]:
        """Return all tokens, including revoked and expired ones, oldest first."""
        ledger = await self._context.get_existing_ledger()
        return [
            TokenInfo(
                token_id=token.token_id,
                name=token.name,
                role=token.role,
                state="active" if token.active else "revoked" if token.revoked_at else "expired",
                created_by=token.created_by,
                created_at=token.created_at,
                expires_at=token.expires_at,
                last_used_at=token.last_used_at,
            )
            for token in await ledger.list_tokens()
        ]


def _build_caller(token: StoredToken) -> Caller:
    return Caller(token.name, Role(token.role), token.token_id)
