"""The record that simulations have of what people have entered in Infrahub. It uses no product code.

The invariant is that **no value or link that a person has entered disappears without a recorded decision.** Suppose
that somebody types a serial into sw1. A sync may overwrite that serial, or delete sw1, only in these cases:

* A person has approved a request that showed this loss, or the repair of a restored Infrahub.
* The plan was made with ``--overwrite-edits``.
* A source has the same serial, which makes it that source's value.
* The sync has ``on_drift: overwrite``.

That holds for a source's first sync and for a document too. Reverts, restores and people's own edits are not judged.
No simulation has profiles or templates.
"""

from collections.abc import Iterable, Set
from typing import Any, NamedTuple


class Entry(NamedTuple):
    """The value of an attribute, or one peer of a link. A blank has no entry."""

    node_id: str
    field: str
    value: Any


Contents = Set[Entry]
"""Everything that Infrahub has at one time."""


class EnteredValues:
    """What people have entered.

    Attributes:
        present: The entries that people have made, and that Infrahub still has.
    """

    def __init__(self) -> None:
        self.present: set[Entry] = set()
        self._decided: set[Entry] = set()
        self._shared: set[Entry] = set()  # A source has had them too, and a sync may have recorded that.
        self._displaced: set[Entry] = set()  # The values of sources that people have changed or removed.
        self._edited_nodes: set[str] = set()

    def note_edit(self, before: Contents, after: Contents) -> None:
        """Record what a person has changed. To put a source's value back is to enter nothing of her own."""
        added, removed = set(after - before), set(before - after)
        self._displaced |= removed - (self.present - self._shared)
        self.present = (self.present - removed) | added
        self._decided -= added
        self._shared = (self._shared - added) | (added & self._displaced)
        self._edited_nodes.update(entry.node_id for entry in added | removed)

    def note_source_values(self, stated: Iterable[Entry]) -> None:
        """Record what the rows of a pass say. The sync may or may not get as far as recording that."""
        self._shared |= self.present.intersection(stated)

    def note_synced_values(self, stated: Iterable[Entry]) -> None:
        """Record what the rows of a pass say that has ended in sync. Those values are now certainly the source's."""
        self.present.difference_update(stated)

    def note_decision(self, shown: Iterable[Entry]) -> None:
        """Record that a person has agreed to lose some entries. If that write fails, a later run may make it."""
        self._decided |= self.present.intersection(shown)

    def note_contents(self, contents: Contents) -> None:
        """Forget the entries that are gone. Call :meth:`list_undecided_losses` first, unless the step is not judged."""
        self.present &= contents

    def note_return(self, entry: Entry) -> None:
        """Record that a revert has brought an entry back. To lose it again takes a new decision."""
        self.present.add(entry)
        self._decided.discard(entry)
        self._edited_nodes.add(entry.node_id)

    def may_be_from_source(self, entry: Entry) -> bool:
        return entry in self._shared

    def list_undecided_losses(self, after: Contents) -> list[Entry]:
        """Return the entries whose loss breaks the invariant, unless a repair or ``on_drift: overwrite`` took them."""
        protected = self.present - self._decided - self._shared
        return sorted(protected - after, key=repr)

    def is_needless_question(self, node_ids: Iterable[str]) -> bool:
        """Return whether nobody has ever edited any of the nodes that a question about manual edits concerns."""
        return self._edited_nodes.isdisjoint(node_ids)
