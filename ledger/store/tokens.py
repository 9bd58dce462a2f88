"""Create, look up and revoke API tokens. The database stores a hash of each token, and never the token itself."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from ledger.core.principal import Principal, Proof
from ledger.database.connections import Session

TokenRole = Literal["reader", "auditor", "operator", "approver", "trigger"]


@dataclass(frozen=True, slots=True)
class StoredToken:
    """An API token. ``digest`` is its SHA-256. It is ``active`` until it is revoked or expires.

    Attributes:
        sources: The sources that it may act for, or None for any.
        subject: Set if a person got it by signing in. See ``Principal``.
        parent_id: Set if it is a dashboard session: the token that was used to log in.
        created_by, revoked_by: The database logins. Versions up to 0.6.0 recorded only ``created_by``.
        created_actor, revoked_actor: The names that the people behind those logins gave, if any.
    """

    token_id: str
    name: str
    roles: list[TokenRole]
    sources: list[str] | None
    subject: str | None
    parent_id: str | None
    digest: bytes
    created_at: datetime
    created_by: str
    expires_at: datetime | None
    revoked_at: datetime | None
    created_actor: str | None
    revoked_by: str | None
    revoked_actor: str | None
    last_used_at: datetime | None
    active: bool

    @property
    def principal(self) -> Principal:
        """The owner, as the ledger records them."""
        proof: Proof = "token" if self.subject is None else "sign_in"
        return Principal(name=self.name, proof=proof, via=self.parent_id or self.token_id, subject=self.subject)

    def is_interchangeable(self, other: StoredToken) -> bool:
        """Return whether another active token has the same name and role, and so also the same sources."""
        is_other_token = other.token_id != self.token_id and other.subject is None
        return is_other_token and other.active and (other.name, other.roles) == (self.name, self.roles)

    @property
    def state(self) -> Literal["active", "revoked", "expired"]:
        """Whether the token is valid, or else why it is not."""
        if self.active:
            return "active"
        if self.revoked_at is None or self.is_revoked_by_expiry:
            return "expired"
        return "revoked"

    @property
    def is_revoked_by_expiry(self) -> bool:
        """Whether the token was marked as revoked at its expiry. Versions up to 0.8.0 did that to free its name."""
        return self.revoked_at is not None and self.revoked_at == self.expires_at


class TokenQueries:
    """The API tokens, and the sessions of people who have signed in."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def create(
        self,
        token_id: str,
        *,
        name: str,
        role: TokenRole,
        digest: bytes,
        seconds: float | None,
        sources: Sequence[str] | None = None,
        actor: str | None = None,
    ) -> datetime | None:
        """Store a token and return its expiry time, or None if it never expires.

        Args:
            token_id: The public part of the token, 16 hex digits.
            name: A label of 1 to 128 bytes. Two active tokens may share it if they have the same role and sources.
                Approvers' tokens are counted apart from all others.
            role: The role that the token grants.
            digest: The SHA-256 of the token.
            seconds: A lifetime of at most ten years, or None.
            sources: The sources that it may act for, or None for any.
            actor: The name of the person who creates it.

        Raises:
            CommandRefusedError: The name has two active tokens, or an active token with different rights.
            StoreError: The lifetime is invalid.
        """
        expires_at: datetime | None = await self._session.fetch_value(
            "create_api_token",
            token_id=token_id,
            name=name,
            role=role,
            digest=digest,
            seconds=seconds,
            sources=sources,
            actor=actor,
        )
        return expires_at

    async def revoke(self, token_id: str, *, actor: str | None = None) -> bool:
        """Revoke a token and return whether it exists. Revoking it twice is harmless."""
        return bool(await self._session.fetch_value("revoke_api_token", token_id, actor))

    async def record_use(self, token_id: str) -> None:
        """Update the token's last-used time, at most once a minute."""
        await self._session.fetch_value("use_api_token", token_id)

    async def get(self, token_id: str) -> StoredToken | None:
        """Return a token, even if it is revoked or expired, or None."""
        row = await self._session.fetch_optional("api_token", token_id)
        return None if row is None else StoredToken(**row)

    async def list_all(self) -> list[StoredToken]:
        """Return the tokens that were created by name and those of current or revoked sign-ins, oldest first."""
        return [StoredToken(**row) for row in await self._session.fetch_all("api_tokens")]

    async def list_people(self) -> list[tuple[str, str]]:
        """Return each ``(name, subject)`` with which somebody has ever signed in."""
        return [(row["name"], row["subject"]) for row in await self._session.fetch_all("people")]

    async def can_sign_in(self) -> bool:
        """Return whether this login has the role ``ledger_sign_in``, which :meth:`sign_in` needs."""
        return bool(await self._session.fetch_value("can_sign_in"))

    async def sign_in(
        self, token_id: str, *, digest: bytes, name: str, subject: str, roles: Sequence[str], seconds: float
    ) -> None:
        """Store the token of a person who has signed in. It lasts for ``seconds``, and at most 30 days."""
        await self._session.fetch_value(
            "sign_in", token_id=token_id, digest=digest, name=name, subject=subject, roles=roles, seconds=seconds
        )

    async def begin_session(self, token_id: str, *, digest: bytes, parent: str, seconds: float) -> bool:
        """Store a session token that has the rights of ``parent``, and does not outlive it.

        ``parent`` is the full text of a token.

        Return False if ``parent`` is not active, or is a session itself.
        """
        return bool(
            await self._session.fetch_value(
                "begin_session", parent_token=parent, token_id=token_id, digest=digest, seconds=seconds
            )
        )

    async def end_session(self, token: str) -> None:
        """Revoke a token, given as its full text, if it came from :meth:`sign_in` or :meth:`begin_session`."""
        await self._session.fetch_value("end_session", token)
