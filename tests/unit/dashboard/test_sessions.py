"""Session expiry, eviction and cookie parsing."""

from __future__ import annotations

import pytest

from ledger.web import sessions
from ledger.web.sessions import Sessions, get_cookie_name, parse_session_cookie


class _Clock:
    now = 100.0

    def __call__(self) -> float:
        return self.now


def test_session_is_found_until_it_expires() -> None:
    clock = _Clock()
    store = Sessions(10.0, clock=clock)
    cookie, session = store.begin("a" * 16)
    other, _ = store.begin("a" * 16)
    assert store.find(cookie) == session
    assert len({cookie, other, session.form_key}) == 3
    assert store.find(cookie[:-1]) is None
    assert store.find("☃\ud800") is None
    assert session.has_key(session.form_key)
    assert not session.has_key("☃")
    clock.now += 9.9
    assert store.find(cookie) == session, "use does not extend a session"
    clock.now += 0.1
    assert store.find(cookie) is None
    store.end(cookie)


def test_ending_session_keeps_others() -> None:
    store = Sessions(10.0)
    single, _ = store.begin("a" * 16)
    two, session = store.begin("b" * 16)
    store.end(single)
    assert (store.find(single), store.find(two)) == (None, session)


def test_token_limit_evicts_only_own_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    store = Sessions(10.0)
    idle, session = store.begin("a" * 16)
    busy = [store.begin("b" * 16)[0] for _ in range(sessions.MAX_SESSIONS_PER_TOKEN + 5)]
    assert store.find(idle) == session
    assert [store.find(cookie) is not None for cookie in busy] == [False] * 5 + [True] * sessions.MAX_SESSIONS_PER_TOKEN
    monkeypatch.setattr(sessions, "MAX_SESSIONS", sessions.MAX_SESSIONS_PER_TOKEN + 1)
    store.begin("c" * 16)
    assert store.find(idle) is None, "the global limit evicts the oldest session"


def test_secure_cookie_has_separate_name() -> None:
    header = f"x=1; {get_cookie_name(secure=True)}=a; {get_cookie_name(secure=False)}=b"
    assert (parse_session_cookie(header, secure=True), parse_session_cookie(header, secure=False)) == ("a", "b")
    assert parse_session_cookie("", secure=True) is None
    assert parse_session_cookie("\x00=;;,", secure=False) is None


@pytest.mark.parametrize("malformed", ['x={"a":1}', "x=[1, 2]", "a b=1", "nothing", "ü=1", "=", "$Version=1", 'x="a'])
def test_malformed_foreign_cookie_is_ignored(malformed: str) -> None:
    for header in (
        f"{malformed}; apply-ledger=abc",
        f"apply-ledger=abc; {malformed}",
        f"{malformed};apply-ledger=abc;{malformed}",
    ):
        assert parse_session_cookie(header, secure=False) == "abc", header
    assert parse_session_cookie(f"{malformed}; not-apply-ledger=abc", secure=False) is None
