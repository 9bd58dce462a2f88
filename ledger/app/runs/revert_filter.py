"""Describe which changes of a run a revert undoes, or a decision covers."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Self


class Statement(NamedTuple):
    """A person who has edited a value in the source or chosen it in a conflict, and the reason that they gave."""

    person: str
    reason: str


def list_statement_tests(reason_pattern: str | None, actor: str | None) -> list[Callable[[Statement], bool]]:
    """Return the tests of a reason and a person. A field is selected if each test accepts one of its statements."""
    tests: list[Callable[[Statement], bool]] = []
    if reason_pattern is not None:
        tests.append(lambda statement: re.search(reason_pattern, statement.reason) is not None)
    if actor is not None:
        tests.append(lambda statement: statement.person == actor)
    return tests


@dataclass(frozen=True, slots=True)
class RevertFilter:
    """Some changes of a run. A change must match every field that is set, so an empty filter selects the whole run.

    Attributes:
        only: Kinds and objects, of which a change must match one. An object includes its components.
        reason, actor: As in the filters of ``history``.
    """

    only: Sequence[str] = ()
    reason: str | None = None
    actor: str | None = None

    @property
    def is_partial(self) -> bool:
        """Whether any field is set."""
        return bool(self.list_options())

    def list_options(self) -> list[str]:
        """Return the filter as options of ``revert``. A plan records them as its ``only``."""
        options = [f"--only={term}" for term in self.only]
        if self.reason is not None:
            options.append(f"--only-reason={self.reason}")
        if self.actor is not None:
            options.append(f"--only-actor={self.actor}")
        return options

    @classmethod
    def from_options(cls, options: Sequence[str]) -> Self:
        """Return the filter whose :meth:`list_options` a plan has recorded."""
        only, values = [], {}
        for option in options:
            name, _, value = option.partition("=")
            if name == "--only":
                only.append(value)
            else:
                values[name] = value
        return cls(only, values.get("--only-reason"), values.get("--only-actor"))
