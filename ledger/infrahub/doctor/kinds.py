"""Health checks of the schema, and of the keys (P43) and permissions of the configured kinds."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from ledger.core.diagnostics import Diagnosis, failure, good, skipped, warning
from ledger.core.schema import DestinationSchema, KeyPath, Kind
from ledger.core.text import format_count
from ledger.infrahub.doctor.account import AccountChecks
from ledger.infrahub.doctor.server import ServerChecks
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.schema import fetch_schema
from ledger.plan.validation.keying import explain_unwritable_key, get_candidate_keys, is_unique_by
from ledger.plan.validation.values import find_reserved_names

Identities = Callable[[DestinationSchema], Mapping[str, Sequence[str]]]
"""Given a schema, returns the identity fields of each kind that a configuration writes."""

Validator = Callable[[DestinationSchema], Diagnosis | Sequence[Diagnosis]]
"""Checks a setting or a document against a schema."""

Convergence = Literal["human-friendly id", "constraint", "nothing"]

_KEYLESS = "it has no human-friendly id or uniqueness constraint, so a repeated create would add a duplicate"
_ADD_KEY = "add the key fields to the identifiers of its mapping, or declare a key in the schema"
_RENAME = "change the name in the schema, or remove the kind from the configuration"
_REQUIRED_ACTIONS = ("view", "create", "update")
_MAX_LISTED = 10
_NO_CONFIGURATION = "pass --config-file or --name to check the kinds of a configuration"


@dataclass(frozen=True, slots=True)
class KindKey:
    """The key of a kind at the destination, compared with its configured identity.

    Attributes:
        kind: The name of the kind.
        converges_on: What makes a repeated create match the existing object.
        key: The schema paths of the key.
        identity: The fields by which the configuration identifies objects.
        problem: Why creates would be rejected, or an empty string.
    """

    kind: str
    converges_on: Convergence
    key: tuple[str, ...]
    identity: tuple[str, ...]
    problem: str = ""

    def to_dict(self) -> dict[str, Any]:
        """Return the fields as a JSON object."""
        return {
            "kind": self.kind,
            "converges_on": self.converges_on,
            "key": list(self.key),
            "identity": list(self.identity),
            "problem": self.problem,
        }


class KindChecks:
    """Checks the schema and the kinds that a configuration writes."""

    def __init__(
        self, gateway: InfrahubGateway, server: ServerChecks, account: AccountChecks, identities: Identities | None
    ) -> None:
        self._gateway = gateway
        self._server = server
        self._account = account
        self._identities = identities
        self._schema: DestinationSchema | None = None
        self._kinds: tuple[str, ...] = ()

    async def check_schema(self) -> Diagnosis:
        """Check that the schema of the branch can be read."""
        self._schema = await fetch_schema(self._gateway)
        nodes = sum(kind.is_node for kind in self._schema.kinds.values())
        return good(f"{nodes:,} kinds, hash {self._schema.hash}", kinds=nodes, hash=self._schema.hash)

    async def validate(self, validator: Validator) -> Diagnosis | Sequence[Diagnosis]:
        """Run a caller's check on the schema."""
        return await asyncio.to_thread(validator, self._schema or await fetch_schema(self._gateway))

    async def check_keys(self) -> Diagnosis | Sequence[Diagnosis]:
        """Check that the identity of each configured kind covers one of its keys."""
        if self._identities is None or self._schema is None:
            return skipped(_NO_CONFIGURATION)
        identities = self._identities(self._schema)
        self._kinds = tuple(kind for kind in sorted(identities) if self._schema.node(kind) is not None)
        keys = [analyze_key(self._schema.kinds[kind], tuple(identities[kind])) for kind in self._kinds]
        table = [key.to_dict() for key in keys]
        problems = [failure(f"{key.kind}: {key.problem}", _ADD_KEY) for key in keys if key.problem]
        problems += [
            failure(problem, _RENAME)
            for kind in self._kinds
            for problem in _describe_reserved_names(self._schema.kinds[kind])
        ]
        by_constraint = [key.kind for key in keys if key.converges_on == "constraint"]
        summary = f"{format_count(len(keys), 'kind')}, {len(keys) - len(by_constraint):,} matched by human-friendly id"
        if by_constraint:
            summary += f", {len(by_constraint):,} by uniqueness constraint"
        if problems:
            return [warning(summary, "see the failures below", table=table), *problems]
        return good(summary, table=table)

    async def check_permissions(self) -> Diagnosis | Sequence[Diagnosis]:
        """Check that the account may view, create and update each configured kind on this branch."""
        if not self._kinds:
            return skipped(_NO_CONFIGURATION if self._identities is None else "no kinds to check")
        if not self._account.reports_permissions:
            return skipped("the server does not report permissions")
        data = await self._gateway.fetch(_build_permissions_query(self._kinds), {}, "the object permissions")
        allowed = {"ALLOW", "ALLOW_DEFAULT" if self._server.is_default_branch else "ALLOW_OTHER"}
        denied: dict[str, list[str]] = {}
        unknown: list[str] = []
        for index, kind in enumerate(self._kinds):
            permissions = _parse_permissions(data, f"k{index}", kind)
            if permissions is None:
                unknown.append(kind)
            elif missing := [action for action in _REQUIRED_ACTIONS if permissions.get(action) not in allowed]:
                denied[kind] = missing
        return _report_permissions(self._kinds, denied, unknown)


def _describe_reserved_names(kind: Kind) -> list[str]:
    """Describe the names in a kind that make the server reject its creates or updates."""
    rejected: dict[str, list[str]] = {}
    for action in ("create", "update"):
        for reason in find_reserved_names(kind, action):
            rejected.setdefault(reason, []).append(f"{action}s")
    return [
        f"{kind.kind}: {reason} makes the server reject {' and '.join(actions)}" for reason, actions in rejected.items()
    ]


def analyze_key(kind: Kind, identity: tuple[str, ...]) -> KindKey:
    """Return the key on which creates of ``kind`` converge, given its identity fields (P43 to P45)."""
    keys = get_candidate_keys(kind, identity)
    convergence: Convergence = "human-friendly id" if kind.human_friendly_id else "constraint" if keys else "nothing"
    if not keys:
        return KindKey(kind.kind, convergence, (), identity, _KEYLESS)
    gaps_by_key = [
        [f"{path.raw} {reason}" for path in key if (reason := _explain_gap(kind, path, identity))] for key in keys
    ]
    covered = next((key for key, gaps in zip(keys, gaps_by_key, strict=True) if not gaps), keys[0])
    problem = "" if not all(gaps_by_key) else "; or ".join(", ".join(gaps) for gaps in gaps_by_key)
    return KindKey(kind.kind, convergence, tuple(path.raw for path in covered), identity, problem)


def _explain_gap(kind: Kind, path: KeyPath, identity: tuple[str, ...]) -> str | None:
    is_covered = path.field in identity or (path in kind.human_friendly_id and is_unique_by(kind, identity))
    return explain_unwritable_key(kind, path) or (None if is_covered else "is not in the identity")


def _build_permissions_query(kinds: Sequence[str]) -> str:
    selection = "permissions { edges { node { kind view create update } } }"
    return f"query Rights {{ {' '.join(f'k{index}: {kind} {{ {selection} }}' for index, kind in enumerate(kinds))} }}"


def _parse_permissions(data: Mapping[str, Any], key: str, kind: str) -> Mapping[str, Any] | None:
    try:
        nodes = [edge["node"] for edge in data[key]["permissions"]["edges"]]
    except (KeyError, TypeError):
        return None
    return next((node for node in nodes if isinstance(node, dict) and node.get("kind") == kind), None)


def _report_permissions(
    kinds: Sequence[str], denied: Mapping[str, list[str]], unknown: Sequence[str]
) -> Sequence[Diagnosis]:
    results = [
        failure(
            f"{_format_kinds(names, len(kinds))}: "
            f"the account may not {' or '.join(actions)}{_format_view_hint(actions)}",
            "grant these permissions to the account's role for this branch",
            kinds=names,
            actions=list(actions),
        )
        for actions, names in _group_by_actions(denied).items()
    ]
    if unknown:
        results.append(
            warning(
                f"{', '.join(unknown)}: the server did not report permissions",
                "check the account's roles in Infrahub",
                kinds=list(unknown),
            )
        )
    permitted = _format_kinds(kinds, len(kinds))
    return results or [good(f"the account may view, create and update {permitted}", kinds=len(kinds))]


def _format_view_hint(actions: Sequence[str]) -> str:
    return "; planning needs the view permission" if "view" in actions else ""


def _format_kinds(names: Sequence[str], total: int) -> str:
    if len(names) == total > 1:
        return f"all {total:,} kinds"
    more = f" and {len(names) - _MAX_LISTED:,} more" if len(names) > _MAX_LISTED else ""
    return ", ".join(names[:_MAX_LISTED]) + more


def _group_by_actions(denied: Mapping[str, list[str]]) -> dict[tuple[str, ...], list[str]]:
    """Group kinds by their missing permissions, so that each combination is reported once."""
    groups: dict[tuple[str, ...], list[str]] = {}
    for kind, actions in denied.items():
        groups.setdefault(tuple(actions), []).append(kind)
    return groups
