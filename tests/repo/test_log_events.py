"""Every log event is documented."""

from __future__ import annotations

import ast

import pytest

from scripts.docs.log_events import collect_events, extract_events, load_meanings, parse_modules_containing


def test_documented_events_match_source() -> None:
    texts = {event.text for event in collect_events()}
    assert set(load_meanings()) == texts
    assert len(texts) > 30
    assert all(meaning.endswith(".") for meaning in load_meanings().values())


@pytest.mark.parametrize(
    ("call", "text", "level", "fields"),
    [
        ('_log.warning("waiting", error="x", offset=1)', "waiting", "warning", ("error", "offset")),
        ('_log.error(f"a span could not be {what}")', "a span could not be …", "error", ()),
        ('_log.exception("crashed")', "crashed", "error", ("exception",)),
        ('_log.error("crashed", exc_info=True)', "crashed", "error", ("exception",)),
    ],
)
def test_event_is_extracted_from_call(call: str, text: str, level: str, fields: tuple[str, ...]) -> None:
    [event] = extract_events(ast.parse(call))
    assert (event.text, event.level, event.fields) == (text, level, fields)


def test_dynamic_event_text_is_rejected() -> None:
    with pytest.raises(LookupError, match="must be a literal"):
        list(extract_events(ast.parse("_log.error(str(exc))")))


def test_all_loggers_are_named_log() -> None:
    """The generator only sees calls of ``_log``."""
    for path, tree in parse_modules_containing("get_logger"):
        for node in ast.walk(tree):
            if isinstance(node, ast.Assign) and "get_logger" in ast.unparse(node.value):
                assert [ast.unparse(target) for target in node.targets] == ["_log"], path
