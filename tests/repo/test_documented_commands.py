"""Every ``apply-ledger`` command in the README, the pages and the examples is one that the program accepts."""

import re
import shlex
import textwrap
from collections.abc import Iterator
from functools import cache
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import typer
from typer.core import TyperGroup
from typer.exceptions import TyperException
from typer.main import get_command

from ledger.cli.main import COMMANDS, build_cli
from scripts.paths import ROOT

if TYPE_CHECKING:
    from typer._click import Command

_MENTION = re.compile(r"(?:(?<![\w./-])|(?<=bin/))apply-ledger +(?=(?P<rest>(?P<word>[a-z-]+)[^`\n]*))")
_COMMAND_START = re.compile(r"(^ +(- |run: |\w+=\S+ )*|`|\$ |\$\(|&& |next: |bin/)$")
_COMPOSE_RUN = re.compile(r"docker compose run (?:-\S+ )*(?:worker|migrate) ")
_FENCED_BLOCK = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)


def list_files() -> list[Path]:
    examples = [path for path in (ROOT / "examples").rglob("*") if path.is_file()]
    written = [path for path in examples if not {"data", "__pycache__"} & set(path.relative_to(ROOT).parts)]
    return [ROOT / "README.md", ROOT / "docker-compose.yml", *(ROOT / "docs").rglob("*.md"), *written]


def find_commands(text: str) -> Iterator[list[str]]:
    """Yield the arguments wherever the program stands at the start of a shell command, or before one of its own."""
    text = _COMPOSE_RUN.sub("$ apply-ledger ", text.replace("\\\n", " "))
    text = _FENCED_BLOCK.sub(lambda block: textwrap.indent(block[0], " "), text)
    for line in text.splitlines():
        for mention in _MENTION.finditer(line):
            is_known = mention["word"] in COMMANDS or re.match(r"--\w", mention["word"])
            if is_known or _COMMAND_START.search(line[: mention.start()]):
                yield _split_arguments(mention["rest"])


def _split_arguments(text: str) -> list[str]:
    lexer = shlex.shlex(text, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    words = takewhile(lambda word: word.strip("|&;<>()"), lexer)
    return [word.strip("[]") for word in words]  # Brackets mark what is optional.


@cache
def _load_command(name: str | None = None) -> Command | None:
    root = get_command(build_cli())
    assert isinstance(root, TyperGroup)
    return root if name is None else root.get_command(typer.Context(root), name)


def parse(arguments: list[str]) -> None:
    """Parse a command without running it, or raise ``TyperException``. A page may name a command without arguments."""
    command = root = _load_command()
    while isinstance(command, TyperGroup):
        context = typer.Context(command)
        if arguments and command is not root:  # The options of the root would act, as --install-completion does.
            command.make_context(command.name, list(arguments))
        _, arguments, _ = command.make_parser(context).parse_args(arguments)
        if not arguments:
            return
        if command is root:
            command, arguments = _load_command(arguments[0]), arguments[1:]
        else:
            _, command, arguments = command.resolve_command(context, arguments)
    assert command is not None
    if arguments and arguments not in (["-h"], ["--help"]):
        command.make_context(command.name, arguments)


def list_faults(text: str) -> list[str]:
    faults = []
    for arguments in find_commands(text):
        try:
            parse(list(arguments))
        except TyperException as error:
            faults.append(f"{shlex.join(arguments)}: {error.format_message()}")
    return faults


@pytest.mark.slow
def test_every_documented_command_is_valid() -> None:
    texts = {path: path.read_text(encoding="utf-8", errors="replace") for path in list_files()}
    del texts[ROOT / "docs/reference/cli.md"]  # It is generated from the commands.
    faults = {str(path.relative_to(ROOT)): list_faults(text) for path, text in texts.items()}
    assert {path: found for path, found in faults.items() if found} == {}
    assert sum(len(list(find_commands(text))) for text in texts.values()) > 200


@pytest.mark.parametrize("path", ["docs/how-to/producers.md", "examples/ci/github-workflow.yml"])
def test_unattended_syncs_in_examples_continue_on_error(path: str) -> None:
    commands = find_commands((ROOT / path).read_text(encoding="utf-8"))
    unattended = [arguments for arguments in commands if arguments[0] == "sync" and "--yes" in arguments]
    assert unattended
    assert [arguments for arguments in unattended if "--continue-on-error" not in arguments] == []


@pytest.mark.parametrize(
    "text",
    [
        "Run `apply-ledger aply`.",
        "```sh\napply-ledger aply\n```",
        "    A=1 apply-ledger runs shw RUN",
        "$ .venv/bin/apply-ledger runs --limit many | less",
        "run=$(apply-ledger runs \\\n  --no-such-option)",
        "# docker compose run --rm worker token create NAME",
    ],
)
def test_invalid_command_is_found(text: str) -> None:
    assert len(list_faults(text)) == 1
