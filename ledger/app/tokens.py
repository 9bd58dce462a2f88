"""Create, verify and revoke API tokens, which have the form ``alt_<id>_<secret>``.

The database stores a digest instead of the token. The secret has 256 random bits, so plain SHA-256 is sufficient. The
ID is public and identifies the token in lists and logs.
"""

import hashlib
import hmac
import re
import secrets
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import Enum, StrEnum
from typing import TYPE_CHECKING

from pydantic import SecretStr, TypeAdapter, ValidationError

from ledger.core.errors import ForbiddenError, NotFoundError, UsageError
from ledger.core.principal import Principal
from ledger.database.errors import LedgerPermissionError, StoreError
from ledger.events.commit import SourceName
from ledger.store.ledger import Ledger

if TYPE_CHECKING:
    from ledger.app.context import Context
    from ledger.app.settings import Settings
    from ledger.store.tokens import StoredToken, TokenQueries

PREFIX = "alt_"
TOKEN_PATTERN = re.compile(r"alt_([0-9a-f]{16})_([A-Za-z0-9_-]{43})", re.ASCII)
"""The fixed prefix lets secret scanners recognize a leaked token."""

EXPIRY_NOTICE = timedelta(days=14)
"""How long before its expiry ``doctor`` warns about a token."""


class Role(StrEnum):
    """The role of a token. Operators and approvers both have an auditor's rights, but not each other's rights."""

    READER = "reader"
    AUDITOR = "auditor"
    OPERATOR = "operator"
    APPROVER = "approver"
    TRIGGER = "trigger"
    """Can only ask for a pass of a scheduled sync, as a webhook does."""


class Permission(Enum):
    """Something that a caller may do. The value lists the roles that may do it."""

    READ = (Role.READER, Role.AUDITOR, Role.OPERATOR, Role.APPROVER)
    AUDIT = (Role.AUDITOR, Role.OPERATOR, Role.APPROVER)
    """Read events and history, which include the destination's error messages."""
    OPERATE = (Role.OPERATOR,)
    DECIDE = (Role.OPERATOR, Role.APPROVER)
    """Approve and reject. The database requires an approver if an approval rule applies."""
    TRIGGER = (Role.OPERATOR, Role.TRIGGER)


@dataclass(frozen=True, slots=True)
class NewToken:
    """A newly generated token. ``text`` is the full token, which is never stored."""

    token_id: str
    text: str = field(repr=False)
    digest: bytes
    expires_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class Caller:
    """A client of the server.

    Attributes:
        sources: The sources that it may act for, or None for any.
        secret: The token of an approver, which the database requires for each decision.
    """

    principal: Principal
    roles: frozenset[Role]
    sources: frozenset[str] | None = None
    secret: SecretStr | None = None

    def has(self, permission: Permission) -> bool:
        """Return whether one of the caller's roles has a permission."""
        return not self.roles.isdisjoint(permission.value)

    @property
    def can_read_events(self) -> bool:
        """Whether the role may read events, which include the destination's error messages."""
        return self.has(Permission.AUDIT)

    @property
    def token_id(self) -> str | None:
        """The ID of the caller's token, or None in local mode."""
        return self.principal.via

    def require_all_sources(self, action: str) -> None:
        """Raise ``ForbiddenError`` if the token is bound to sources. ``action`` completes "may not ..."."""
        if self.sources is not None:
            raise ForbiddenError(
                f"{self.principal} acts only for {', '.join(sorted(self.sources))}, and so may not {action}.",
                next_action="use a token that is not restricted to particular sources",
            )


def advise_role(settings: Settings, *, read_only: bool = False) -> Role:
    """Return the role that a dashboard user needs to approve or reject any plan under these settings."""
    if read_only:
        return Role.READER
    has_approval_rule = any(destination.require_approval != "never" for destination in settings.destination)
    has_deletes_to_approve = any(entry.prune and entry.deletes_need_approval for entry in settings.sync)
    return Role.APPROVER if has_approval_rule or has_deletes_to_approve else Role.OPERATOR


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


def is_valid_name(name: str) -> bool:
    """Return whether a token can have this name."""
    return bool(name.strip()) and name.isprintable() and len(name.encode()) <= 128


async def verify_token(store: TokenQueries, token: str) -> Caller | None:
    """Return the owner of a token, or None if it is invalid, expired or revoked.

    Nothing is cached, so revoking a token takes effect immediately.
    """
    token_id = parse_token_id(token)
    stored = None if token_id is None else await store.get(token_id)
    if stored is None or not stored.active or not hmac.compare_digest(hash_token(token), stored.digest):
        return None
    with suppress(LedgerPermissionError):  # The server's database login may be read-only.
        await store.record_use(stored.parent_id or stored.token_id)
    roles = frozenset(map(Role, stored.roles))
    sources = None if stored.sources is None else frozenset(stored.sources)
    return Caller(stored.principal, roles, sources, secret=SecretStr(token) if Role.APPROVER in roles else None)


async def create_token(
    context: Context,
    name: str,
    role: Role,
    *,
    days: float | None = None,
    sources: Sequence[str] = (),
    actor: str | None = None,
) -> NewToken:
    """Create a token that expires after ``days``, or never. Its text cannot be retrieved later.

    With ``sources``, the token can act only for those sources. ``actor`` and the database login are recorded as its
    creator.
    A name may have a second token with the same rights, so that it can be rotated without a gap.

    Raises:
        UsageError: The name or a source is invalid.
        ConfigurationError: A source is only the name of a schedule.
        ApplyLedgerError: The name has two active tokens, or one with another role or other sources. Or the role is
            approver, and the database login is not the administrator's.
    """
    if not is_valid_name(name):
        raise UsageError("A token name must be 1 to 128 bytes of printable text.", next_action="choose another name")
    try:
        TypeAdapter(list[SourceName]).validate_python(sources)
    except ValidationError:
        raise UsageError(
            "A source's name can contain only letters, digits, dots, dashes and underscores.",
            next_action="use the `name` in the sync's configuration file, and repeat --source for each",
        ) from None
    context.settings.reject_schedule_names(sources, "The token")
    token = generate_token()
    seconds = None if days is None else days * 86400
    # The database lets only its administrator create an approver, or an operator could approve their own plans.
    admin_dsn = (await context.get_dsns()).admin if role is Role.APPROVER else None
    async with AsyncExitStack() as stack:
        if admin_dsn:
            ledger = await stack.enter_async_context(await Ledger.open(admin_dsn))
        else:
            ledger = await context.get_ledger()
        expires_at = await ledger.tokens.create(
            token.token_id,
            name=name,
            role=role.value,
            digest=token.digest,
            seconds=seconds,
            sources=sorted(set(sources)) or None,
            actor=actor,
        )
        await _report_predecessor(context, ledger, token.token_id)
    return replace(token, expires_at=expires_at)


async def _report_predecessor(context: Context, ledger: Ledger, token_id: str) -> None:
    with suppress(StoreError):  # The new token must be shown in any case.
        created = await ledger.tokens.get(token_id)
        for other in await ledger.tokens.list_all():
            if created is not None and created.is_interchangeable(other):
                context.reporter.info(
                    f"The earlier token with this name stays valid. After you switch to the new token, run"
                    f" `apply-ledger token revoke {other.token_id}`."
                )


async def revoke_token(context: Context, id_or_name: str, *, actor: str | None = None) -> list[StoredToken]:
    """Revoke a token, or all active tokens of a name, and return them. Raise ``NotFoundError`` if there is none.

    A name also stands for everyone who has signed in under it, so their sign-ins under other names end too.
    """
    tokens = await list_tokens(context)
    ledger = await context.get_ledger()
    # The argument may be a token itself, which must not reach the database's log.
    subjects = {subject for name, subject in await ledger.tokens.list_people() if name == id_or_name}
    matches = [token for token in tokens if id_or_name in (token.token_id, token.name) or token.subject in subjects]
    if not matches:
        # The argument is not quoted, because it may be the token itself.
        raise NotFoundError("No token has this ID or name.", next_action="list the tokens: `apply-ledger token list`")
    active = [token for token in matches if token.active]
    selected = active or matches[-1:]  # If none is active, revoke the newest match all the same.
    for token in selected:
        await ledger.tokens.revoke(token.token_id, actor=actor)
    return selected


async def list_tokens(context: Context) -> list[StoredToken]:
    """Return all created tokens, and the sign-ins that are current or that somebody revoked, oldest first."""
    ledger = await context.get_existing_ledger()
    return await ledger.tokens.list_all()


async def list_expiring_tokens(ledger: Ledger) -> list[StoredToken]:
    """Return the active tokens that expire within ``EXPIRY_NOTICE`` and have no successor. Sign-ins always expire."""
    deadline = await ledger.read_time() + EXPIRY_NOTICE
    tokens = await ledger.tokens.list_all()
    expiring = []
    for token in tokens:
        expires_at = token.expires_at
        if not token.active or token.subject is not None or expires_at is None or expires_at > deadline:
            continue
        others = [other for other in tokens if token.is_interchangeable(other)]
        has_successor = any(other.expires_at is None or other.expires_at > expires_at for other in others)
        if not has_successor:
            expiring.append(token)
    return expiring
