"""Load only the ownership that a plan can use, so that a small source stays cheap beside a large one.

A plan for a default branch loads the records in up to three steps, all at the same position of the log:

1. The records in which its source has or had a claim. They come with the ledger's state.
2. Once Infrahub is read: the records of the nodes that were read, and each record that has one of these nodes, or one
   of the source's own, in a list of peers. The plan then knows everything about these nodes, which are *covered*.
3. All other records, as soon as the planner asks about a node that is not covered. For example, a source that maps only
   devices does not read the ports that the delete of a device takes with it.

A node whose record is not loaded never passes for a node without an owner. Looking it up is an error.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Set
from dataclasses import replace

from ledger.ownership.rules import EncodedObjects, ObjectOwnership, Ownership
from ledger.plan.ids import is_new_object

MAX_COVERED_NODES = 10_000
"""A plan that needs more nodes loads all records, because choosing among them then saves little."""

ReadOthers = Callable[[list[str] | None], Mapping[str, str]]
"""Returns the JSON text of the records of step 2 for some nodes, or with None the records of step 3. It blocks."""


class PartialObjects(EncodedObjects):
    """The records that are loaded so far. ``stored`` has those of step 1, and receives the others."""

    def __init__(self, stored: EncodedObjects, read_others: ReadOthers) -> None:
        self.documents = stored.documents
        self._stored = stored
        self._read_others = read_others
        self._own = frozenset(stored)
        self._covered: Set[str] | None = frozenset()

    def load(self, node_ids: Collection[str] | None) -> Set[str] | None:
        """Cover some nodes and the source's own, or with None all nodes. This is ``Ownership.load``."""
        if self._covered is None:
            return None
        covered = None if node_ids is None else self._own.union(self._covered, node_ids)
        if covered is None or len(covered) > MAX_COVERED_NODES:
            self._add(self._read_others(None))
            self._covered = None
        elif uncovered := sorted(covered - self._covered):
            self._add(self._read_others(uncovered))
            self._covered = covered
        return self._covered

    def _add(self, documents: Mapping[str, str]) -> None:
        merged = {**self.documents, **documents}
        self.documents = self._stored.documents = dict(sorted(merged.items()))

    def __getitem__(self, node_id: str) -> ObjectOwnership:
        if node_id not in self:
            raise KeyError(node_id)
        return self._stored[node_id]

    def __contains__(self, node_id: object) -> bool:
        if node_id in self.documents:
            return True
        if self._covered is None or node_id in self._covered or is_new_object(str(node_id)):
            return False
        raise RuntimeError(f"The ownership of node {node_id} was looked up before it was loaded.")

    def __iter__(self) -> Iterator[str]:
        return iter(self.documents)

    def __len__(self) -> int:
        return len(self.documents)


def attach_reader(ownership: Ownership, read_others: ReadOthers) -> Ownership:
    """Return an ownership that can load the records which it lacks."""
    if not ownership.lacks_others or not isinstance(ownership.objects, EncodedObjects):
        return ownership
    objects = PartialObjects(ownership.objects, read_others)
    return replace(ownership, objects=objects, load_others=objects.load)
