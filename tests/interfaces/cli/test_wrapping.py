"""Long messages at a terminal with 80 columns."""

import io
import os
import sys
from collections.abc import Callable
from unittest import mock

import pytest
from rich.text import Text

from ledger.cli.main import main
from ledger.cli.output import print_error, print_line, print_next, print_warning, stderr
from ledger.core.errors import ConfigurationError

MESSAGE = "Device 'dmi01-akron-sw01' refers to site 'Amsterdam Science Park', which the destination does not have."
COMMAND = f"apply-ledger apply tags/20261228T0432-9d09e1ba --expected-checksum {'2f' * 32}"


class _Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def capture(action: Callable[[], object], *, terminal: bool = True) -> list[str]:
    stream = _Terminal() if terminal else io.StringIO()
    with (
        mock.patch.multiple(sys, stdout=stream, stderr=stream),
        mock.patch.dict(os.environ, COLUMNS="80"),
        mock.patch.object(stderr, "_width", 80),
    ):
        action()
    return Text.from_ansi(stream.getvalue()).plain.splitlines()


@pytest.mark.parametrize(
    "action",
    [
        pytest.param(lambda: print_line(MESSAGE), id="result"),
        pytest.param(lambda: print_warning(MESSAGE), id="warning"),
        pytest.param(lambda: print_error(ConfigurationError(MESSAGE, next_action=MESSAGE)), id="error"),
        pytest.param(lambda: main(["status", "--output", "a-format-that-does-not-exist"]), id="usage"),
    ],
)
def test_message_is_wrapped_between_words_but_not_in_a_pipe(action: Callable[[], object]) -> None:
    shown, piped = capture(action), capture(action, terminal=False)
    assert max(map(len, shown)) <= 80 < max(map(len, piped))
    assert " ".join(shown).split() == " ".join(piped).split()


def test_wrapped_line_keeps_its_indentation_and_counts_wide_characters() -> None:
    name = "東京" * 10
    assert capture(lambda: print_line(f"  {name} {name}")) == [f"  {name}", f"  {name}"]


def test_commands_and_long_words_can_be_copied() -> None:
    path = "/folder" * 15
    assert capture(lambda: print_next(COMMAND)) == [f"next: {COMMAND}"]
    assert capture(lambda: print_line(f"Run `{COMMAND}` in {path}")) == ["Run", f"`{COMMAND}`", "in", path]


def test_remark_that_does_not_fit_goes_below_its_command() -> None:
    assert capture(lambda: print_next(f"{COMMAND}   (as an approver)")) == [
        f"next: {COMMAND}",
        "      (as an approver)",
    ]
