"""Contract cases and their registry."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import MappingProxyType

from tests.real_servers.contract.harness.session import Session

Scenario = Callable[[Session], None]

_CASES: dict[str, Case] = {}

CASES: Mapping[str, Case] = MappingProxyType(_CASES)
"""The registered cases by name. Import :mod:`tests.real_servers.contract.harness.catalog` to register them all."""


@dataclass(frozen=True, slots=True)
class Case:
    """A short sequence of requests whose responses are compared."""

    group: str
    label: str
    description: str
    run: Scenario

    @property
    def name(self) -> str:
        """``group/label``, the key of the case in the recording."""
        return f"{self.group}/{self.label}"


def register(item: Case) -> None:
    """Add a case. Names must be unique, because they identify the recorded responses."""
    if item.name in _CASES:
        raise ValueError(f"two cases are named {item.name}")
    _CASES[item.name] = item


def case(group: str) -> Callable[[Scenario], Scenario]:
    """Register a function as a case, with its name as the label and its docstring as the description."""

    def decorate(function: Scenario) -> Scenario:
        register(Case(group, function.__name__.replace("_", "-"), (function.__doc__ or "").strip(), function))
        return function

    return decorate
