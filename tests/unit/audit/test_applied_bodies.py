"""The fast check of ``operation.applied`` bodies accepts only what the full check accepts."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from ledger.audit.model.records import is_canonical
from ledger.audit.verification.batches import is_plain_body
from ledger.events.catalog import OperationApplied

_NUMBERS = st.integers(-(10**6), 10**19)
_NODES = st.one_of(st.uuids().map(str), st.text(max_size=12))


@settings(deadline=None)
@given(_NODES, _NUMBERS, _NUMBERS)
def test_accepted_body_is_valid_and_canonical(node_id: str, sent: int, duration: int) -> None:
    body = b'{"duration_ms":%d,"node_id":"%b","note":null,"sent_ms":%d}' % (
        duration,
        node_id.encode("utf-8", errors="backslashreplace"),
        sent,
    )
    if is_plain_body(body):
        assert OperationApplied.model_validate_json(body).canonical_bytes() == body
        assert is_canonical(body)


@given(st.uuids().map(str), st.integers(0, 10**9), st.integers(0, 10**9))
def test_typical_body_is_accepted(node_id: str, sent: int, duration: int) -> None:
    body = OperationApplied(node_id=node_id, sent_ms=sent, duration_ms=duration).canonical_bytes()
    assert is_plain_body(body)


def test_nearly_canonical_body_is_rejected() -> None:
    good = OperationApplied(node_id="n", sent_ms=1, duration_ms=2).canonical_bytes()
    assert is_plain_body(good)
    assert is_plain_body(good.replace(b"null", b'"a note"'))
    for old, new in (
        (b'"n"', b'"\\u006e"'),
        (b'"n"', b'"n\\""'),
        (b":1}", b":01}"),
        (b":1}", b":1.0}"),
        (b":1}", b":true}"),
        (b"}", b"} "),
        (b"}", b',"x":1}'),
        (b":null", b": null"),
        (b"null", b'"\\u0061"'),
        (b"null", b"1"),
    ):
        assert not is_plain_body(good.replace(old, new)), new
