"""Maps commands to modules, so that a call imports only the module that it needs.

All of them together take a third of a second to import, which every ``plan`` and ``apply`` would wait for.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from importlib import import_module
from types import ModuleType

COMMANDS: Mapping[str, Sequence[str]] = {
    "plan": ("plan", "show"),
    "commit": ("commit", "apply", "resume", "stop"),
    "runs": ("runs",),
    "replay": ("replay",),
    "audit": ("verify", "rebuild"),
    "history": ("history", "blame"),
    "checkpoint": ("checkpoint",),
    "export": ("export", "prove"),
    "doctor": ("doctor",),
    "service": ("work", "up", "down", "migrate"),
    "api": ("serve", "token"),
    "kafka": ("kafka",),
    "sandbox": ("sandbox",),
}
"""Commands by module of this package, in the order in which the help lists them."""

_WITH_A_VALUE = "--config"
_ALONE = ("--verbose", "-v")


def command_of(arguments: Sequence[str]) -> str | None:
    """The command that is called; None where the global options before it are none that are known here."""
    left = list(arguments)
    while left:
        first = left.pop(0)
        if first == _WITH_A_VALUE:
            del left[:1]
        elif first not in _ALONE and not first.startswith(f"{_WITH_A_VALUE}="):
            return first
    return None


def modules(arguments: Sequence[str]) -> list[ModuleType]:
    """The modules that a call needs: that of its command, or all, for help and for words that are no command."""
    called = command_of(arguments)
    wanted = [name for name, commands in COMMANDS.items() if called in commands]
    return [import_module(f"ledger.cli.commands.{name}") for name in wanted or COMMANDS]
