"""Dashboard sessions.

The cookie is a random ID. Sessions are kept only in memory, so access to the database or a backup is not enough to
forge one, and a restart ends them all. The token is checked on every request, so revoking it ends its sessions
immediately.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
import time
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from pydantic import SecretStr
from starlette.requests import cookie_parser

MAX_SESSIONS = 10_000
MAX_SESSIONS_PER_TOKEN = 20
"""A further login ends the token's oldest session."""


@dataclass(frozen=True, slots=True)
class Session:
    """A login. ``form_key`` is its CSRF token, and ``expires_at`` uses the monotonic clock."""

    token_id: str | None
    form_key: str
    expires_at: float
    secret: SecretStr | None = None
    """An approver's token, which the database requires for each decision."""

    def has_key(self, key: str) -> bool:
        """Return whether ``key`` is this session's CSRF token."""
        return hmac.compare_digest(self.form_key.encode(), key.encode("utf-8", "replace"))


class Sessions:
    """An in-memory session store. A session expires ``seconds`` after login, regardless of activity."""

    def __init__(self, seconds: float, *, clock: Callable[[], float] = time.monotonic) -> None:
        self.seconds = seconds
        self._clock = clock
        self._sessions: OrderedDict[bytes, Session] = OrderedDict()

    def begin(self, token_id: str, secret: SecretStr | None = None) -> tuple[str, Session]:
        """Start a session. Return the cookie value and the session."""
        cookie = secrets.token_urlsafe(32)
        session = Session(token_id, secrets.token_urlsafe(32), self._clock() + self.seconds, secret)
        self._evict(token_id)
        self._sessions[_hash_cookie(cookie)] = session
        return cookie, session

    def find(self, cookie: str) -> Session | None:
        """Return the session of a cookie, or None if it is unknown or expired."""
        session = self._sessions.get(_hash_cookie(cookie))
        if session is not None and session.expires_at <= self._clock():
            self.end(cookie)
            return None
        return session

    def end(self, cookie: str) -> None:
        """End a session if it exists."""
        self._sessions.pop(_hash_cookie(cookie), None)

    def _evict(self, token_id: str) -> None:
        """Make room for a new session. All sessions have the same lifetime, so the expired ones come first."""
        now = self._clock()
        while self._sessions and (
            next(iter(self._sessions.values())).expires_at <= now or len(self._sessions) >= MAX_SESSIONS
        ):
            self._sessions.popitem(last=False)
        token_keys = [key for key, session in self._sessions.items() if session.token_id == token_id]
        for key in token_keys[: max(0, len(token_keys) - MAX_SESSIONS_PER_TOKEN + 1)]:
            del self._sessions[key]


def create_local_session() -> Session:
    """Create the session of local mode, which has no login but still needs a CSRF token."""
    return Session(None, secrets.token_urlsafe(32), float("inf"))


def get_cookie_name(*, secure: bool) -> str:
    """Return the cookie name. The ``__Host-`` prefix binds the cookie to one host and requires TLS."""
    return "__Host-apply-ledger" if secure else "apply-ledger"


def parse_session_cookie(header: str, *, secure: bool) -> str | None:
    """Return the session cookie from a ``Cookie`` header."""
    # The standard library's parser stops at the first malformed cookie, which another application may have set.
    return cookie_parser(header).get(get_cookie_name(secure=secure))


def _hash_cookie(cookie: str) -> bytes:
    """Hash a cookie, so that lookup times reveal nothing about valid values."""
    return hashlib.sha256(cookie.encode("utf-8", "replace")).digest()
