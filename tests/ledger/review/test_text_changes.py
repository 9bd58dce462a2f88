"""Unsafe, secret and long text in a review."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ledger.plan.coverage import Difference, MappingEntry
from ledger.plan.describe import format_pair, format_values
from ledger.plan.saved import read_saved_plan
from ledger.review.document import build_review_document
from tests.support.plans.reviewed import render_text
from tests.support.plans.validation import coverage_line as line
from tests.support.plans.validation import (
    create,
    operation,
    pair,
    ref,
    save_plan,
    update,
)


@pytest.mark.rules("H21")
def test_change_at_the_end_of_a_long_line_is_visible(tmp_path: Path) -> None:
    old, new = "x" * 500 + " permit", "x" * 500 + " deny"
    planned = update("B", {"name": "b"}, {"text": new})
    differences = {"text": Difference(observed=old, desired=new)}
    plan = save_plan(tmp_path / "a", [planned], [line("update", "B", {"name": "b"}, differences=differences)])
    text = render_text(plan, detail=True)
    assert 'x permit"' in text
    assert 'x deny"' in text


@pytest.mark.rules("H21")
def test_change_at_the_end_of_a_long_line_among_others_is_visible(tmp_path: Path) -> None:
    old = f"first\n{'x' * 1_500} permit\nlast"
    new = f"first\ninserted\n{'x' * 1_500} deny\nlast"
    planned = update("B", {"name": "b"}, {"text": new})
    differences = {"text": Difference(observed=old, desired=new)}
    plan = save_plan(tmp_path / "a", [planned], [line("update", "B", {"name": "b"}, differences=differences)])
    text = render_text(plan, detail=True)
    assert f"- …{'x' * 39} permit" in text
    assert f"+ …{'x' * 39} deny" in text


def _build_config(server: str, *, lines: int) -> str:
    return "\n".join([f"ntp {server}", *(f"interface {number}\n!" for number in range(lines)), f"syslog {server}"])


LONG_VALUES: dict[str, Callable[[str], Any]] = {
    "json": lambda server: {"a": server, "acl": [{"permit": number} for number in range(300)], "syslog": server},
    "list": lambda server: [server, *[0] * 600, server],
    "just too long": lambda server: f"{server} {'word ' * 21}{server}",
    "one word": lambda server: f"{server} {'x' * 5_000} {server}",
    "many lines": lambda server: _build_config(server, lines=3_000),
    "long line among others": lambda server: f"first\n{server} {'word ' * 600}{server}\nlast",
}


@pytest.mark.rules("H21")
@pytest.mark.parametrize("shape", LONG_VALUES)
def test_every_change_in_a_long_value_is_visible(tmp_path: Path, shape: str) -> None:
    old, new = LONG_VALUES[shape]("10.0.0.14"), LONG_VALUES[shape]("10.0.0.166")
    differences = {"text": Difference(observed=old, desired=new)}
    changed = [line("update", "B", {"name": "b"}, differences=differences)]
    plan = save_plan(tmp_path / "a", [update("B", {"name": "b"}, {"text": new})], changed)
    review = render_text(plan, detail=True, verbose=True, width=400).partition("tier 0")[2]
    for text in (review, " ".join(format_pair(old, new))):
        assert (text.count("10.0.0.14"), text.count("10.0.0.166")) == (2, 2)
        assert len(text) < 1_500


@pytest.mark.rules("G12")
def test_change_in_a_long_secret_stays_masked() -> None:
    values = [LONG_VALUES["json"](server) for server in ("10.0.0.14", "10.0.0.166")]
    assert format_values("B", "private_key", values) == ["(sensitive)"] * 2


@pytest.mark.rules("G12")
@pytest.mark.parametrize("change", ["beside the secret", "of the secret", "from null", "to null"])
def test_excerpt_masks_a_secret_key_in_a_long_json_value(tmp_path: Path, change: str) -> None:
    def build(password: str, server: str) -> dict[str, Any]:
        return {"acl": list(range(100)), "tacacs": [{"password": password, "server": server}]}

    context = build("hunter2", "10.0.0.14")
    old, new = {
        "beside the secret": (context, build("hunter2", "10.0.0.166")),
        "of the secret": (context, build("hunter3", "10.0.0.14")),
        "from null": (None, context),
        "to null": (context, None),
    }[change]
    changed = [line("update", "B", {"name": "b"}, differences={"context": Difference(observed=old, desired=new)})]
    operations = [update("B", {"name": "b"}, {"context": new}), create("B", {"name": "c"}, {"context": context})]
    plan = save_plan(tmp_path / "a", operations, [*changed, line("create", "B", {"name": "c"})])
    review = render_text(plan, detail=True, width=2_000)
    assert "hunter" not in review + " ".join(format_values("B", "context", [old, new]))
    assert ("10.0.0.166" in review) is (change == "beside the secret")
    assert ("the masked values differ" in review) is (change == "of the secret")


class TestHostileText:
    def test_control_characters_are_escaped(self, tmp_path: Path) -> None:
        hostile = "\x1b[2J\u202e\u200b\u2028\x85[bold]x[/bold]\r"
        lines = [line("skip", "A", {"name": hostile}, reason=hostile, entry=MappingEntry(index=0, name=hostile))]
        planned = update("B", {"name": "b"}, {"text": hostile})
        lines.append(
            line("update", "B", {"name": "b"}, differences={hostile: Difference(observed=hostile, desired="")})
        )
        plan = save_plan(tmp_path / "a", [planned], lines, source=hostile, config_version="x")
        text = render_text(plan, detail=True)
        for char in hostile:
            assert char.isprintable() or char not in text
        assert "[bold]x[/bold]" in text
        assert "\\u001b[2J\\u202e\\u200b\\u2028\\u0085" in text


class TestSecrets:
    @pytest.mark.rules("G12")
    def test_secret_is_masked_in_every_form_of_a_review(self, tmp_path: Path) -> None:
        field = "admin_password"
        owner = {"name": "bot", field: "hunter2"}
        operations = [
            create("Account", {"name": "a"}, {field: "hunter2"}),
            update("Account", {"name": "b"}, {field: "hunter2\nof two lines"}),
            create("Account", {"name": "c", "peer": pair("Account", **owner)}, {}, ref("peer", "Account", owner)),
            operation("delete", "Account", {field: "hunter2"}),
        ]
        lines = [
            line("create", "Account", operations[0].identity),
            line(
                "update",
                "Account",
                {"name": "b"},
                differences={field: Difference(observed="hunter2", desired="hunter2\nof two lines")},
            ),
            line("create", "Account", operations[2].identity),
            line("remove", "Account", {field: "hunter2"}),
        ]
        plan = save_plan(tmp_path / "a", operations, lines)
        text = render_text(plan, detail=True)
        document = json.dumps(build_review_document(read_saved_plan(plan)))
        assert "hunter2" not in text + document
        assert "two lines" not in text + document
        assert f"{field}: (sensitive)" in text
        assert "(sensitive)" in document


class TestBigTexts:
    @pytest.mark.rules("H21")
    @pytest.mark.parametrize(
        ("observed", "desired", "wanted"),
        [
            ("a\nb", "a\nc\nd", "differs (2 → 3 lines)"),
            ("a\r\nb", "a\nb", "differs (2 lines)"),
            ("x" * 200, "y" * 300, "differs (1 line, 200 → 300 characters)"),
            (None, "a\nb", "null → text of 2 lines (3 characters)"),
            ("a\nb", None, "text of 2 lines (3 characters) → null"),
        ],
    )
    def test_long_text_change_is_summarised(self, tmp_path: Path, observed: Any, desired: Any, wanted: str) -> None:
        changed = [
            line("update", "A", {"name": "a"}, differences={"text": Difference(observed=observed, desired=desired)})
        ]
        plan = save_plan(tmp_path / "a", [update("A", {"name": "a"}, {"text": desired})], changed)
        assert f"text: {wanted}" in render_text(plan, detail=True)
        (change,) = build_review_document(read_saved_plan(plan))["resources"][0]["changes"]
        assert change == {"field": "text", "observed": observed, "desired": desired}

    @pytest.mark.parametrize("field", ["description", "api_token"])
    @pytest.mark.parametrize("is_added", [True, False])
    def test_start_of_a_long_text_is_shown_unless_secret(self, tmp_path: Path, field: str, is_added: bool) -> None:
        banner = "Cupertino " * 30
        old, new = (None, banner) if is_added else (banner, None)
        changed = [line("update", "A", {"name": "a"}, differences={field: Difference(observed=old, desired=new)})]
        plan = save_plan(tmp_path / "a", [update("A", {"name": "a"}, {field: new})], changed)
        assert ("Cupertino" in render_text(plan, detail=True)) is (field == "description")

    def test_long_diff_is_truncated(self, tmp_path: Path) -> None:
        old, new = "\n".join(f"a{n}" for n in range(500)), "\n".join(f"b{n}" for n in range(500))
        changed = [line("update", "A", {"name": "a"}, differences={"text": Difference(observed=old, desired=new)})]
        text = render_text(save_plan(tmp_path / "a", [update("A", {"name": "a"}, {"text": new})], changed), detail=True)
        assert "961 more lines; --output json shows all" in text
