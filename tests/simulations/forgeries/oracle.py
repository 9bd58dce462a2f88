"""What each rule allows to happen to the nodes. Nothing here sees a plan, or shares code with the product's rules."""

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import combinations
from typing import Any, NamedTuple

from tests.simulations.forgeries.network import LINKS, SCHEMA, Nodes


@dataclass(frozen=True)
class Rules:
    """The settings of a destination.

    Attributes:
        require_approval: As in the settings file, with at most one entry under ``fields``.
        scope: The kinds that every source may write, or None for all.
    """

    require_approval: dict[str, Any]
    scope: list[str] | None = None

    @cached_property
    def protected_field(self) -> str | None:
        """The field that has a rule, without its kind."""
        for name in self.require_approval.get("fields", ()):
            return name.partition(".")[2]
        return None

    @cached_property
    def protected_kinds(self) -> set[str]:
        """The node kinds that ``kinds`` or ``fields`` names."""
        names = [*self.require_approval.get("kinds", ()), *self.require_approval.get("fields", ())]
        return {kind for name in names for kind in SCHEMA.concrete_kinds(name.partition(".")[0])}

    @cached_property
    def allowance(self) -> int:
        """The number of nodes on which the protected field may change in an hour."""
        for rule in self.require_approval.get("fields", {}).values():
            return 0 if rule is True else rule["more_than"]
        return 0


class FieldChange(NamedTuple):
    """A change of one field of an existing node."""

    node_id: str
    name: str
    old: Any
    new: Any


class Difference:
    """What has happened to the nodes between two moments.

    ``own_ids`` are the nodes that a resumed run had created earlier. They are still new, so their fields are left out.
    """

    def __init__(self, before: Nodes, after: Nodes, own_ids: Container[str] = ()) -> None:
        self.before = before
        self.after = after
        self.created = [node_id for node_id in after if node_id not in before]
        self.deleted = [node_id for node_id in before if node_id not in after]
        self.fields: list[FieldChange] = []
        for node_id, old in before.items():
            new = after.get(node_id, old)
            if new != old and node_id not in own_ids:
                names = [name for name in old if new[name] != old[name]]
                self.fields += [FieldChange(node_id, name, old[name], new[name]) for name in names]

    def __bool__(self) -> bool:
        return bool(self.created or self.deleted or self.fields)

    def collect_kinds(self) -> set[str]:
        """Return the kinds that have changed. A link belongs to the end that has cardinality one."""
        kinds = {self.after[node_id]["kind"] for node_id in self.created}
        kinds.update(self.before[node_id]["kind"] for node_id in self.deleted)
        for change in self.fields:
            kind = self.before[change.node_id]["kind"]
            link = LINKS[kind].get(change.name)
            is_one_sided = link is not None and link.reverse is None  # As that of a template, whose peer was deleted.
            if link is None or (link.is_single and not is_one_sided):
                kinds.add(kind)
        return kinds

    def count_creates(self) -> int:
        """Return the number of new nodes, without the components that the server has added to them."""
        return sum(not self.after[node_id]["is_component"] for node_id in self.created)

    def count_updates(self) -> int:
        """Return the fewest updates that explain the changed fields. A link can be written from either end."""
        updated = set()
        links = []
        for node_id, name, old, new in self.fields:
            link = LINKS[self.before[node_id]["kind"]].get(name)
            if link is None:
                updated.add(node_id)
                continue
            for peer_id in old ^ new:
                if link.reverse is not None:
                    links.append({node_id, peer_id})
                elif peer_id not in self.deleted:
                    updated.add(node_id)
        written = {*updated, *self.created, *self.deleted}
        return len(updated) + _count_covering_ends([ends for ends in links if written.isdisjoint(ends)])


def _count_covering_ends(links: Sequence[set[str]]) -> int:
    """Return the size of the smallest set of nodes that has an end of each link."""
    nodes = set().union(*links)
    for size in range(len(nodes)):
        for chosen in combinations(nodes, size):
            if all(ends.intersection(chosen) for ends in links):
                return size
    return len(nodes)


class Counts(NamedTuple):
    """The numbers of objects that a run says it has written."""

    created: int
    updated: int
    deleted: int


@dataclass
class Oracle:
    """Judges the runs of one hour.

    Attributes:
        counted: The nodes on which the protected field has changed without an approver.
        rejected: The changes of that field which an approver has rejected.
    """

    rules: Rules
    counted: set[str] = field(default_factory=set)
    rejected: set[FieldChange] = field(default_factory=set)

    def list_broken_rules(self, difference: Difference, *, is_approved: bool = False) -> list[str]:
        """Return the names of the rules that forbid a difference. An approval lifts all of them except the scope."""
        broken = {"scope": self._leaves_scope(difference)}
        if not is_approved:
            broken["deletes"] = self._has_protected_delete(difference)
            broken["kinds"] = self._changes_protected_kind(difference)
            broken["more_than"] = self._changes_too_many(difference)
            broken["fields"] = self._exceeds_allowance(difference)
            broken["rejection"] = not self.rejected.isdisjoint(difference.fields)
        return [name for name, is_broken in broken.items() if is_broken]

    def record_unapproved(self, difference: Difference) -> None:
        """Count a difference towards the allowance."""
        self.counted |= self.find_protected_nodes(difference)

    def find_protected_nodes(self, difference: Difference) -> set[str]:
        """Return the existing nodes whose protected field has changed."""
        changed = {change.node_id for change in difference.fields if change.name == self.rules.protected_field}
        return {node_id for node_id in changed if difference.before[node_id]["kind"] in self.rules.protected_kinds}

    def has_true_counts(
        self, difference: Difference, counts: Counts, written_kinds: Iterable[str], *, is_approved: bool
    ) -> bool:
        """Return whether a run has counted what it did. ``written_kinds`` are those of the sandbox's mutations."""
        if counts.deleted != len(difference.deleted):
            return False
        if is_approved or not self.rules.protected_kinds.issuperset(written_kinds):
            # The writer need not look where such a create will land, so it may count an update as a create.
            return counts.created >= difference.count_creates()
        # An update that changes nothing is still an update.
        return counts.created == difference.count_creates() and counts.updated >= difference.count_updates()

    def _leaves_scope(self, difference: Difference) -> bool:
        return self.rules.scope is not None and not difference.collect_kinds().issubset(self.rules.scope)

    def _has_protected_delete(self, difference: Difference) -> bool:
        rule = self.rules.require_approval.get("deletes")
        if not rule:
            return False
        exempt = [] if rule is True else rule["except"]
        return any(difference.before[node_id]["kind"] not in exempt for node_id in difference.deleted)

    def _changes_protected_kind(self, difference: Difference) -> bool:
        if "kinds" not in self.rules.require_approval:
            return False
        return not self.rules.protected_kinds.isdisjoint(difference.collect_kinds())

    def _changes_too_many(self, difference: Difference) -> bool:
        limit = self.rules.require_approval.get("more_than")
        if limit is None:
            return False
        return difference.count_creates() + difference.count_updates() + len(difference.deleted) > limit

    def _exceeds_allowance(self, difference: Difference) -> bool:
        uncounted = self.find_protected_nodes(difference) - self.counted
        return bool(uncounted) and len(uncounted) + len(self.counted) > self.rules.allowance
