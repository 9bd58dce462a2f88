"""The review for a pull request comment."""

from pathlib import Path

from markdown_it import MarkdownIt

from ledger.plan import read_saved_plan
from ledger.plan.model import RemovedObject
from ledger.review.render import MAX_BYTES, render_markdown
from tests.support.plans.committed import save, tag
from tests.support.plans.operations import executed_delete


def list_prose(text: str) -> list[str]:
    """Return what is outside code blocks, after the title."""
    return [token.content for token in MarkdownIt().parse(text) if token.content and token.type != "fence"][1:]


def test_deletes_come_first_and_values_are_shown(run_dir: Path) -> None:
    text = render_markdown(read_saved_plan(run_dir))
    assert list_prose(text) == ["Summary", "Deletes", "Updates", "Creates", "Not applied"]
    assert "Production" in text


def test_values_cannot_leave_their_code_block(tmp_path: Path) -> None:
    hostile = "\n```\n``````\r@everyone <img src=x> [a](b) \x1b[31m"
    text = render_markdown(read_saved_plan(save(tmp_path, "run", [tag(hostile, description=hostile)])))
    assert list_prose(text) == ["Summary", "Creates"]
    assert "\x1b" not in text


def test_dash_in_a_text_is_not_shown_as_a_removal(tmp_path: Path) -> None:
    text = render_markdown(read_saved_plan(save(tmp_path, "run", [tag("red", description="ntp:\n- 10.0.0.1")])))
    assert [line[0] for line in text.splitlines() if "10.0.0.1" in line or line.endswith(" red")] == ["+", " "]


def test_long_lists_are_cut_and_leave_room_for_later_ones(tmp_path: Path) -> None:
    names = [f"{'é' * 70}{number}" for number in range(400)]
    deletes = [
        executed_delete(
            RemovedObject(id=name[70:], kind="BuiltinTag", identity={"name": name}, values={}, links={}, secrets=[])
        )
        for name in names
    ]
    text = render_markdown(read_saved_plan(save(tmp_path, "run", [*deletes, *(tag(f"n{name}") for name in names)])))
    assert MAX_BYTES - 1_000 < len(text.encode()) <= MAX_BYTES
    assert ["incomplete" in line or line for line in list_prose(text)] == ["Summary", "Deletes", True, "Creates", True]
