"""Count the values that each source supplies, by kind and field.

The counts distinguish the values that a source owns from those that agree or conflict with the owner's value. For
example, NetBox supplies the names of 72 devices. A spreadsheet supplies 40 serial numbers. A discovery tool supplies 31
serial numbers, including 2 that are open conflicts:

    DcimDevice       netbox      sheet     discovery
    serial_number                40 owned  2 owned, 27 agree, 2 open
    name             72 owned

PostgreSQL does the counting, and lists the counted objects one page at a time. For a branch other than the default
branch, the report includes an object only if its ownership record has changed on that branch.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from ledger.audit.history.claims import FieldClaim, describe_claims, read_claimed_nodes
from ledger.audit.node_view import NodeView
from ledger.database.log import BindingRow
from ledger.events.bodies.policy import Precedence
from ledger.lifecycle.proposals import BRANCH_PREFIX
from ledger.ownership.precedence import format_precedence_lines
from ledger.ownership.rules import decide_conflict
from ledger.store.ledger import Ledger
from ledger.store.ownership import ValueCount

ValueStatus = Literal["owned", "agreed", "open", "resolved"]
"""The status of a source's value. ``open`` is an undecided conflict, and ``resolved`` is a decided conflict."""


@dataclass(frozen=True, slots=True)
class Tally:
    """The values of a kind, or of one of its fields, by source and status."""

    kind: str
    field: str | None
    sources: dict[str, Counter[ValueStatus]]

    @property
    def is_shared(self) -> bool:
        """Whether several sources have values."""
        return len(self.sources) > 1

    def get_sort_key(self) -> tuple[bool, bool, str, str]:
        """Return a key that puts open conflicts first, and then what several sources share."""
        has_open_conflicts = any(counts["open"] for counts in self.sources.values())
        return not has_open_conflicts, not self.is_shared, self.kind, self.field or ""


@dataclass(frozen=True, slots=True)
class KindSupply:
    """The values of a kind, in total and for each field."""

    total: Tally
    fields: list[Tally]

    @property
    def main_source(self) -> str:
        """The source that owns most of the values."""
        return max(sorted(self.total.sources), key=lambda source: self.total.sources[source]["owned"])

    @property
    def notable_fields(self) -> list[Tally]:
        """The fields in which any source but the main one has a value."""
        return [tally for tally in self.fields if list(tally.sources) != [self.main_source]]


class ClaimedValue(NamedTuple):
    """A field of an object with the owner's claim, and those of other sources."""

    node: NodeView
    field: str
    owner: FieldClaim
    others: list[FieldClaim]


class ValuePage(NamedTuple):
    """One page of the values that match a filter, and the total number of matches."""

    values: list[ClaimedValue]
    total: int


@dataclass(frozen=True, slots=True)
class Supply:
    """The counted values of one binding, with its recorded precedence."""

    binding: BindingRow
    is_branch: bool
    precedence: Precedence
    counts: list[ValueCount]

    @property
    def is_proposal(self) -> bool:
        """Whether the binding is the branch of a Proposed Change."""
        return self.binding.branch.startswith(BRANCH_PREFIX)

    def get_status(self, count: ValueCount) -> ValueStatus:
        """Return the status of a group of counted values."""
        if count.source == count.owner:
            return "owned"
        if not count.differs:
            return "agreed"
        status = decide_conflict(
            self.precedence, count.kind, count.field, owner=count.owner, source=count.source, choice=count.choice
        )
        return "open" if status == "open" else "resolved"

    def select(self, status: ValueStatus, *, field: str | None = None, source: str | None = None) -> list[ValueCount]:
        """Return the counts that have a status, of all fields and sources or of one."""
        counts = [count for count in self.counts if field in (None, count.field) and source in (None, count.source)]
        return [count for count in counts if self.get_status(count) == status]

    def list_kinds(self) -> list[KindSupply]:
        """Return the kinds with their fields. Both start with open conflicts, and then with what sources share."""
        grouped: dict[str, dict[str, list[ValueCount]]] = defaultdict(lambda: defaultdict(list))
        for count in self.counts:
            grouped[count.kind][count.field].append(count)
        kinds = []
        for kind, by_field in grouped.items():
            total = self._add_up(kind, None, [count for counts in by_field.values() for count in counts])
            fields = [self._add_up(kind, field, counts) for field, counts in by_field.items()]
            kinds.append(KindSupply(total, sorted(fields, key=Tally.get_sort_key)))
        return sorted(kinds, key=lambda item: item.total.get_sort_key())

    def is_choosable(self, item: ClaimedValue) -> bool:
        """Return whether a person can choose between the values of a conflict, or change an earlier choice."""
        if self.is_proposal:
            return False
        claims = [item.owner, *item.others]
        return len({self.precedence.rank(claim.source, item.node.kind, item.field) for claim in claims}) == 1

    def list_precedence_lines(self, kind: str, field: str) -> dict[str, str]:
        """Return the line of precedence that prefers each party to the open conflicts of a field, by source."""
        parties: set[str] = set()
        for count in self.select("open", field=field):
            if count.kind == kind:
                parties.update((count.owner, count.source))
        return format_precedence_lines(self.precedence, kind, field, sorted(parties))

    def _add_up(self, kind: str, field: str | None, counts: Iterable[ValueCount]) -> Tally:
        sources: dict[str, Counter[ValueStatus]] = defaultdict(Counter)
        for count in counts:
            sources[count.source][self.get_status(count)] += count.number
        return Tally(kind, field, dict(sources))


def list_sources(kinds: Iterable[KindSupply]) -> list[str]:
    """Return the sources of some kinds, starting with the one that owns most values."""
    owned: Counter[str] = Counter()
    for kind in kinds:
        for source, counts in kind.total.sources.items():
            owned[source] += counts["owned"]
    return sorted(owned, key=lambda source: (-owned[source], source))


async def read_supply(
    ledger: Ledger, row: BindingRow, kind: str | None = None, *, only_conflicts: bool = False
) -> Supply:
    """Count the values of a binding or of one kind. This reads all the objects, unless ``only_conflicts`` is set."""
    counts = await ledger.ownership.count_claimed_values(row.id, kind, only_conflicts=only_conflicts)
    is_branch = await ledger.ownership.read_base(row.id, row.head_position) is not None
    return Supply(row, is_branch, await ledger.ownership.read_precedence(row.id), counts)


async def count_conflicts(ledger: Ledger) -> list[Supply]:
    """Count the conflicts of every binding in use, starting with those that have open ones.

    The branch of a proposal lives only until its review, so it is left out unless it has conflicts of its own.
    """
    in_use = await ledger.ownership.list_binding_ids_with_claims()
    supplies = []
    for row in await ledger.bindings.list_active():
        if row.id not in in_use:
            continue
        supply = await read_supply(ledger, row, only_conflicts=True)
        if not supply.is_proposal or supply.counts:
            supplies.append(supply)
    return sorted(supplies, key=lambda supply: not supply.select("open"))


async def list_values(
    ledger: Ledger, supply: Supply, counts: Sequence[ValueCount], *, start: int = 0, limit: int
) -> ValuePage:
    """Return a page of the values behind a result of :meth:`Supply.select`, by kind, field and name."""
    row = supply.binding
    keys = await ledger.ownership.list_claimed_values(row.id, counts, start=start, limit=limit)
    objects = dict((await ledger.ownership.read(row.id, {key.node_id for key in keys})).objects)
    nodes = await read_claimed_nodes(ledger, row.id, objects)

    values = []
    for node_id, field, source in keys:
        owned = objects.get(node_id)
        if owned is None or field not in owned.owners:  # A run has ended between the two queries.
            continue
        owner, *others = describe_claims(owned, field, supply.precedence, nodes)
        if source != owner.source:
            others = [claim for claim in others if claim.source == source]
        node = NodeView(**NodeView.describe_claimed(row, node_id, owned.kind, nodes))
        values.append(ClaimedValue(node, field, owner, others))
    return ValuePage(values, sum(count.number for count in counts))
