"""Escaping, truncation, redaction and suggestions in displayed text."""

import json
import unicodedata

import pytest
from hypothesis import given
from hypothesis import strategies as st
from markupsafe import Markup

from ledger.core.errors import MAX_LISTED_FINDINGS, ApplyLedgerError, ErrorGroup, Finding, RefusalError
from ledger.core.text import (
    MAX_TEXT_LENGTH,
    escape_json,
    escape_text,
    join_examples,
    sanitize_message,
    shorten_text,
    split_sentences,
    with_close_match,
)
from ledger.plan.describe import format_value, quote_name
from ledger.web.dashboard.rendering import ENVIRONMENT

INVISIBLE_CATEGORIES = {"Cc", "Cf", "Cs", "Co", "Cn", "Zl", "Zp"}
ANY_TEXT = st.text(st.characters(exclude_categories=[]), max_size=40)  # surrogates too


def find_invisible(text: str) -> set[str]:
    return {char for char in text if unicodedata.category(char) in INVISIBLE_CATEGORIES}


@pytest.mark.rules("G11")
@given(text=ANY_TEXT, times=st.integers(1, 500))
def test_shorten_text_is_printable_bounded_and_idempotent(text: str, times: int) -> None:
    result = shorten_text(text * times)
    assert not find_invisible(result)
    assert len(result) <= MAX_TEXT_LENGTH
    assert shorten_text(result) == result
    assert shorten_text(text * times, limit=100) == shorten_text(shorten_text(text * times, limit=100), limit=100)
    assert len(shorten_text(text * times, limit=100)) <= 100


def test_truncated_text_shows_original_length() -> None:
    assert shorten_text("x" * MAX_TEXT_LENGTH) == "x" * MAX_TEXT_LENGTH
    assert shorten_text("x" * (MAX_TEXT_LENGTH + 1)).endswith("x… (8,001 characters)")
    assert shorten_text("\x1b" * MAX_TEXT_LENGTH).endswith("… (8,000 characters)")


@pytest.mark.parametrize("limit", [1, 2, 10, 40, 79, 80, 81])
def test_small_limit_keeps_start_of_text(limit: int) -> None:
    shown = shorten_text("x" * 1000, limit)
    assert len(shown) <= limit
    assert shown.startswith("x" * (limit // 2))
    assert "…" in shown
    assert shorten_text("x" * limit, limit) == "x" * limit


@pytest.mark.parametrize(
    "sentences",
    [
        [""],
        ["Site 'St. Louis' is missing.", "The source's ids changed.", "2 rows aren't synced."],
        ['Site "Bob\'s \\". Annex" is missing.', "Create it."],
        ['It was rejected (reason: "No. Ask Sam.").', "Run `sync --reason 'A. B'`."],
        ["It was rejected by J. Smith.", "Ask them."],
        ["Read lab.Devices at 10.0.0.1, e.g. with curl."],
    ],
)
def test_sentences_are_split_only_outside_names_values_and_commands(sentences: list[str]) -> None:
    assert split_sentences(" ".join(sentences)) == sentences


@given(message=st.text("aA1. '\"`()\\", max_size=20))
def test_splitting_a_message_loses_nothing(message: str) -> None:
    assert " ".join(split_sentences(message)) == message


@given(document=st.recursive(ANY_TEXT, lambda inner: st.lists(inner) | st.dictionaries(ANY_TEXT, inner), max_leaves=5))
def test_escape_json_preserves_content(document: object) -> None:
    text = escape_json(json.dumps(document, ensure_ascii=False))
    assert not find_invisible(text)
    assert json.loads(text) == document
    assert escape_json(text) == text


@pytest.mark.parametrize("shown", ["é", "漢", "a b", "👍", "ñ", "—", '"\\'])
def test_printable_characters_are_unchanged(shown: str) -> None:
    assert escape_text(shown) == escape_json(shown) == shorten_text(shown) == shown


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("found", "shown"),
    [
        ("http://ada:s3cret@host:8000/x", "http://…@host:8000/x"),
        ("found 'https://s3cret@host', and", "found 'https://…@host', and"),
        ("postgresql://ada:a@b@host/db?password=c", "postgresql://…@host/db?…"),
        ("one http://a:b@c two http://d:e@f", "one http://…@c two http://…@f"),
        ("http://host/path@2x", "http://host/path@2x"),
        ("found 'http://host/?token=s3cret', as recorded", "found 'http://host/?…', as recorded"),
        ("http://host/p#s3cret.", "http://host/p#…."),
        ("http://host/#?a http://host?b", "http://host/#… http://host?…"),
        (f"http://host/?query-sha256={'a' * 64}, and", f"http://host/?query-sha256={'a' * 64}, and"),
        (f"http://host/?query-sha256={'a' * 64}&token=b", "http://host/?…"),
        ('{"a":"http://host?b=c","d":"e"}', '{"a":"http://host?…"}'),
        ("what is at http://host?", "what is at http://host?"),
        ("GET /objects?kind=K", "GET /objects?kind=K"),
        ("ada@host", "ada@host"),
    ],
)
def test_errors_redact_url_secrets(found: str, shown: str) -> None:
    assert sanitize_message(found) == shown
    assert shown in str(ApplyLedgerError(found, next_action="z"))
    finding = Finding(code="x", message=found, checked="x", expected="y", found=found, next_action="z")
    assert finding.message == finding.found == shown


@pytest.mark.rules("G12", "G11")
def test_invalid_name_is_not_quoted() -> None:
    assert quote_name("LocationSite") == "'LocationSite'"
    assert quote_name("name") == "'name'"
    for text in ("", "s3cret-value", "two words", "9lives", "x" * 301, "name\n"):
        assert quote_name(text) == f"<invalid name of {len(text):,} characters>"


@pytest.mark.rules("G11")
@given(text=ANY_TEXT)
@pytest.mark.slow
def test_errors_and_findings_are_printable_and_bounded(text: str) -> None:
    error = RefusalError(text, checked=text, expected=text, found=text * 400, next_action=text)
    finding = Finding(code="x", message="It failed.", checked=text, expected=text, found=text * 400, next_action=text)
    for result in (str(error), str(finding), finding.found, *map(str, error.findings)):
        assert not find_invisible(result)
        assert len(result) <= 4 * MAX_TEXT_LENGTH + 100
    assert Finding.model_validate(finding.model_dump()) == finding


def test_error_group_limits_listed_findings() -> None:
    finding = Finding(code="x", message="It failed.", checked="a", expected="b", found="c", next_action="d")
    group = ErrorGroup("Failed.", findings=[finding] * (MAX_LISTED_FINDINGS + 2), next_action="fix")
    assert len(group.findings) == MAX_LISTED_FINDINGS + 2
    assert str(group).endswith("\n  and 2 more")
    assert "more" not in str(ErrorGroup("Failed.", findings=[finding] * MAX_LISTED_FINDINGS, next_action="fix"))


SETTINGS = ("directory", "url", "verify_ssl")
KINDS = ("DcimDevice", "DcimDeviceType", "IpamPrefix")


@pytest.mark.parametrize(
    ("name", "known", "expected"),
    [
        ("directroy", SETTINGS, "directroy (did you mean directory?)"),
        ("dir", SETTINGS, "dir (did you mean directory?)"),
        ("ssl", SETTINGS, "ssl (did you mean verify_ssl?)"),
        ("di", SETTINGS, "di"),
        ("path", SETTINGS, "path"),
        ("DcimDevices", KINDS, "DcimDevices (did you mean DcimDevice?)"),
        ("prefix", KINDS, "prefix (did you mean IpamPrefix?)"),
        ("Dcim", KINDS, "Dcim"),
        ("x" * 5_000, KINDS, "x" * 5_000),
    ],
)
def test_suggests_single_close_or_affix_match(name: str, known: tuple[str, ...], expected: str) -> None:
    assert with_close_match(name, known) == expected


@pytest.mark.parametrize(("value", "text"), [(None, "null"), ("", '""'), ([], "[]"), ("null", '"null"')])
def test_terminal_and_dashboard_spell_missing_values_alike(value: object, text: str) -> None:
    macros = ENVIRONMENT.get_template("object_macros.html").module
    assert Markup(macros.value(None, value)).striptags() == format_value(value) == text  # type: ignore[attr-defined]


def test_examples_are_followed_by_the_number_of_omitted_items() -> None:
    assert join_examples([], 0) == ""
    assert join_examples(["a", "b"], 2) == "a, b"
    assert join_examples(["a", "b"], 1_202) == "a, b, and 1,200 more"
    assert join_examples(["a", "b"], 3, "; ") == "a; b; and 1 more"
    assert join_examples(["a", "b"], 3, last_separator=" ") == "a, b and 1 more"
