"""List the conflicts between sources.

A conflict arises when one source owns a field, and a second source supplies a different value. For example, NetBox owns
the ``slug`` of a device type and supplies ``mx480``, while a device library supplies ``juniper-mx480``.

The ledger records each source's values, so conflicts can be listed without reading objects from Infrahub. To compare
the ledger with Infrahub, see :mod:`ledger.app.reports.drift`.
"""

from collections.abc import Collection, Sequence
from typing import Any

from pydantic import Field

from ledger.app.context import Context
from ledger.app.lookup import select_active_bindings
from ledger.app.runs.endings import try_noticing_endings
from ledger.audit.history.claims import describe_claims, read_claimed_nodes
from ledger.audit.node_view import NodeView
from ledger.core.errors import UsageError
from ledger.core.models import Position
from ledger.database.log import BindingRow
from ledger.lifecycle.proposals import BRANCH_PREFIX
from ledger.ownership.precedence import format_precedence_lines
from ledger.ownership.rules import ConflictStatus
from ledger.plan.selectors import ObjectIndex, join_terms
from ledger.store.ledger import Ledger

_LIST = "list the conflicts with `apply-ledger conflicts`"


class ConflictView(NodeView):
    """A source's value that differs from the value supplied by the field's owner."""

    field: str
    owner: str
    owner_value: Any
    source: str
    value: Any
    status: ConflictStatus = Field(
        description="The state of the conflict. `overruled`: `source` lost, because of the `precedence` setting "
        "or a person's decision. `prevails`: `source` won because of the `precedence` setting. "
        "`chosen`: `source` won because a person chose its value. If `source` won, its next run "
        "writes the value."
    )
    position: Position = Field(description="The position in the event log at which this conflict was read.")
    precedence_lines: dict[str, str] = Field(
        description="For each source in an open conflict, the line to add under `[destination.precedence]` to "
        "make that source win."
    )


async def find_conflicts(
    context: Context, *, url: str | None = None, branch: str | None = None, resolved: bool = False
) -> list[ConflictView]:
    """Return the open conflicts and, with ``resolved``, those that precedence or a person has decided."""
    ledger = await context.get_existing_ledger()
    await try_noticing_endings(context, url)
    conflicts = []
    for row in await select_active_bindings(ledger, url, branch):
        conflicts += await list_conflicts(ledger, row, resolved=resolved)
    return conflicts


async def list_conflicts(ledger: Ledger, row: BindingRow, *, resolved: bool = False) -> list[ConflictView]:
    """Return the open conflicts by kind, name and field. ``resolved`` adds those that are decided."""
    await ledger.projections.catch_up(row.id)
    position = await ledger.projections.get_position(row.id)  # Read first, so that it is no newer than the values.
    conflicts = [item for item in await ledger.ownership.list_conflicts(row.id) if item.status == "open" or resolved]
    nodes = await read_claimed_nodes(ledger, row.id, {item.node_id: item.owned for item in conflicts})
    precedence = await ledger.ownership.read_precedence(row.id)

    views = []
    for node_id, owned, conflict, status in conflicts:
        values = {claim.source: claim.value for claim in describe_claims(owned, conflict.field, precedence, nodes)}
        parties = [conflict.owner, conflict.source] if status == "open" else []
        view = ConflictView(
            **NodeView.describe_claimed(row, node_id, owned.kind, nodes),
            field=conflict.field,
            owner=conflict.owner,
            owner_value=values[conflict.owner],
            source=conflict.source,
            value=values[conflict.source],
            status=status,
            position=position,
            precedence_lines=format_precedence_lines(precedence, owned.kind, conflict.field, parties),
        )
        views.append(view)
    return sorted(views, key=NodeView.get_sort_key)


def select_conflicts(
    found: Sequence[ConflictView], names: Sequence[str], fields: Collection[str], source: str
) -> list[ConflictView]:
    """Return the conflicts in the named objects and fields, for which a person wants to use the value of ``source``.

    Without ``fields``, select each object's only field in which the source has a conflict. Open conflicts have
    priority.

    Raises:
        UsageError: A name matches no such conflict, or several objects, fields or destinations.
    """
    index = ObjectIndex[ConflictView]()
    for item in found:
        index.add(item, kind=item.kind, name=item.name, identity=item.identity, object_id=item.node_id)

    selected = []
    for name in join_terms(names, {item.kind for item in found}):
        named = index.find(name)
        if not named:
            raise UsageError(f"No object named {index.with_close_match(name)} has a conflict.", next_action=_LIST)
        # The branch of a proposal shows the same conflict as it will be after the merge.
        matches = [item for item in named if not item.branch.startswith(BRANCH_PREFIX)] or named
        node_ids = sorted({item.node_id for item in matches})
        if len(node_ids) > 1:
            raise UsageError(
                f"Several objects named {name!r} have conflicts.",
                next_action=f"give the kind and the whole name, or use one of these ids: {', '.join(node_ids)}",
            )
        wanted = _select_fields(name, matches, fields, source)
        selected += [item for item in matches if item.field in wanted]
    if len({(item.url, item.branch) for item in selected}) > 1:
        raise UsageError(
            "The conflicts are at several destinations, but one command can resolve conflicts at only one destination.",
            next_action="choose the destination with --url and --branch",
        )
    return selected


def _select_fields(name: str, conflicts: Sequence[ConflictView], fields: Collection[str], source: str) -> set[str]:
    own = [item for item in conflicts if source in (item.owner, item.source)]
    disputed = {item.field for item in own}
    if not disputed:
        raise UsageError(f"Source {source!r} has no conflict in {name!r}.", next_action=_LIST)
    for field in fields:
        if field not in disputed:
            raise UsageError(f"Source {source!r} has no conflict in {field!r} of {name!r}.", next_action=_LIST)
    if fields:
        return set(fields)

    candidates = {item.field for item in own if item.status == "open"} or disputed
    if len(candidates) > 1:
        raise UsageError(
            f"{name!r} has conflicts in several fields: {', '.join(sorted(candidates))}.",
            next_action="name the fields to resolve with --field",
        )
    return candidates
