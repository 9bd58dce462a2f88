"""What must hold in every history, and every exception to it.

The checks know the rows of the sources, the reviews of requests, and what Infrahub had before and after a step. They
know nothing about holds, needs or claims. If one fails, suspect the product first. If the product is right, add an
``Allowance`` with its reason. A run prints how often it has used each, so an exception cannot quietly become the rule.

* Objects are deleted only after an approval, and an approved run writes only what its review showed.
* An object that is not deleted stays intact.
* A kept object, or a part of one, is never deleted without approval, even if the rules exempt its kind. An approved
  request may delete it only if another change needs that, and if the review says who kept it.
* A delete that leaves a request without being kept still needs the decision that it needed before.
* If a sync is ``in_sync``, every object that has left the source but is still in Infrahub was kept by a rejection.
* No value or link that a person entered disappears, unless she approves a request that showed the loss. No request is
  about an edit that nobody made.
* What a person adds stays as long as the row lacks it. ``drift`` lists it, and ``status`` counts it.
* A large prune waits, even if its kind is exempt. The edit of a port arrives while the delete of its cable waits.
* Once every request has been approved, Infrahub equals the sources, apart from those additions.
* No sync repeats a reverted change without a decision.
* Confirming one request changes nothing that only another lists, and the other can still be applied.
* A part of a request has only the changes that were selected, or named as needed. The parts add up to the request, and
  the rest needs an approver if the request did, also after the next sync.
* A request that overwrites a manual edit has only changes that are connected to an edit.
* No sync asks again about a kept edit, until the row or a person changes that field.
* If a sync has more deletes than ``max_deletes``, each needs an approver, however they are divided.
* With a rule on serial numbers, no more switches change theirs without an approver than the rule allows in an hour.
* No switch is created beside another source's twin without a question. The refusal that leads to it does not repeat.

``tests.support.kept_objects`` and ``tests.support.entered_values`` keep the records by which these checks judge.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from dataclasses import replace
from enum import Enum
from typing import Any, NamedTuple

from ledger.audit.history.found_values import FoundHistory
from ledger.audit.history.object_history import Blame
from ledger.events.bodies.policy import DEFAULT_MAX_DELETES
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import SyncStatus
from ledger.plan.records import list_references
from ledger.plan.split import find_reachable
from tests.simulations.fuzz.inventory import CABLE, DEVICE, ENDS, IDS_PER_SITE, KINDS, LISTS, PARENT_LINKS
from tests.simulations.fuzz.manual_work import ManualWork
from tests.simulations.fuzz.nodes import (
    Fact,
    Node,
    Nodes,
    Rows,
    list_changed_fields,
    list_node_entries,
    list_node_facts,
    list_row_entries,
    list_row_facts,
)
from tests.simulations.fuzz.parts import iter_lost_or_doubled, iter_unselected
from tests.simulations.fuzz.questions import (
    KeptEdits,
    count_deletes,
    iter_foreign_changes,
    list_plain_edits_beside_deletes,
    list_unconnected_changes,
)
from tests.simulations.fuzz.reviews import Key, Review, ShownFields, Subject, apply_shown_values, build_key
from tests.simulations.fuzz.serials import SerialChanges
from tests.simulations.fuzz.twins import Twins
from tests.support.kept_objects import KeptObjects, find_parts, find_referents
from tests.support.removal_reasons import PassFacts, Verdicts, iter_false_verdicts

_MIN_LARGE_PRUNE = 5


class Allowance(Enum):
    """An exception that the checks allow, and its reason."""

    EXEMPT_CABLE = (
        "A pass deletes a cable without approval. The settings exempt cables, its row is gone, and its ports have rows."
    )
    REPLACED_PEER = (
        "A link to a dropped object goes before the delete is approved. The field has one peer, or is the end of a"
        " cable, and another peer has taken that place."
    )
    REENTERED_SWITCH = (
        "A dropped object loses a link or an exempt cable before its delete is approved. A new row has the name of"
        " its switch, and so describes the same node."
    )
    DOUBTED_IDS = (
        "The person does not reject a request that doubts the row ids, unless it says that its renames would go on"
        " waiting. The ids are right, and a rejection would say otherwise."
    )
    TAKEN_PORT = (
        "The person leaves a request for the next pass. It plugs a cable into a port that somebody has just taken by"
        " hand, and only the write would notice that, which is a known limit."
    )
    SUPPLIED_VALUE = (
        "A value that a person entered goes without a decision. A row has had the same value since, although no pass"
        " with that row ended in sync, or she has only put the source's value back."
    )
    KEPT_OBJECT = "A sync is in_sync although an object has no row. The person has kept it by rejecting a request."
    ASKED_AGAIN = (
        "An approval deletes a kept object. The object belongs to or refers to one that was removed later, and the"
        " review has listed it and has said who kept objects."
    )
    IN_THE_WAY = (
        "An approval deletes a kept object. Another object takes its key or one of its ports, and the review has listed"
        " it and has said who kept objects."
    )
    CONFIRMED_SERIAL = (
        "A confirmed request goes on to wait for an approver. It overwrites serial numbers that people have typed, and"
        " those count towards the rule only once somebody confirms them."
    )
    NEW_TWIN = (
        "An approved request is refused. Another source has since created a twin of one of its switches, and the review"
        " says nothing about that."
    )
    VALUE_BY_HAND = "The replay lacks a value that the ledger has never had to write. A person entered it in Infrahub."


class Requests(NamedTuple):
    """The nodes whose deletes the reviews list after a pass, and whether a request was waiting before that pass."""

    waiting: Set[str]
    rejected: Set[str]
    has_older_request: bool


class Failure(NamedTuple):
    """A check that does not hold. ``site`` is None if the failure names no row."""

    check: str
    detail: str
    site: int | None


class Checks:
    """Collects the first failure of each site, and counts the allowances that were used."""

    def __init__(
        self,
        first_rows: Rows,
        *,
        exempts_cables: bool,
        max_deletes: int = DEFAULT_MAX_DELETES,
        max_serials: int | None = None,
    ) -> None:
        self.failures: dict[int | None, Failure] = {}
        self.allowances: Counter[Allowance] = Counter()
        self.manual_work = ManualWork()
        self.kept_edits = KeptEdits()
        self.serials = SerialChanges()
        self._entered = self.manual_work.entered
        self._set_by_hand = self.manual_work.set_by_hand
        self._exempts_cables = exempts_cables
        self._max_deletes = max_deletes
        self._max_serials = max_serials
        self._rows = first_rows  # As the last pass of each source has read them.
        self._sources = {row_id: row.source for row_id, row in first_rows.items()}  # Also of rows that are gone.
        self._reentered: set[int] = set()  # The ids of dropped rows whose switch has been entered again.
        self._kept = KeptObjects()
        self._twins = Twins(self._sources)

    def fail(self, check: str, detail: object, row_id: int | None = None) -> None:
        site = None if row_id is None else row_id // IDS_PER_SITE
        subject = "" if row_id is None else f"row {row_id}: "
        self.failures.setdefault(site, Failure(check, f"{subject}{detail}", site))

    def allow(self, allowance: Allowance) -> None:
        self.allowances[allowance] += 1

    def require_equal(self, check: str, found: Counter[Fact], wanted: Counter[Fact]) -> None:
        for fact in wanted - found:
            self.fail(check, f"{fact.field} should be {fact.value!r}", fact.row_id)
        for fact in found - wanted:
            self.fail(check, f"{fact.field} should not be {fact.value!r}", fact.row_id)

    # After each pass

    def check_pass(self, source: str, rows: Rows, before: Nodes, after: Nodes) -> None:
        """Check that a pass has deleted nothing, and has left whole what the sources have dropped."""
        self._note_rows(source, rows, before)
        self.kept_edits.note_pass(source, self._set_by_hand, self._rows, after)
        self._check_entered_values(before, after)
        dropped = self._find_dropped(before, after)
        self._kept.note_rows(before.keys() - dropped)
        for node_id in sorted(before.keys() - after.keys()):
            self._check_delete_by_pass(node_id, before, dropped)
        self._check_writes(before, after)
        self._check_twins(Review(), before, after)
        self._check_large_prune(source, before, after)
        self._check_ports_beside_dropped_cables(source, after, dropped)

    def _check_large_prune(self, source: str, before: Nodes, after: Nodes) -> None:
        """Check that a pass has not pruned five or more cables, if those are over a tenth of the source's cables."""
        cables = {key for key, node in before.items() if node.kind == CABLE and self._sources[node.row_id] == source}
        pruned = [key for key in cables - after.keys() if not self._may_be_replaced(before[key], before)]
        if len(pruned) >= _MIN_LARGE_PRUNE and 10 * len(pruned) > len(cables):
            self.fail("a large prune waits", f"a pass has deleted {len(pruned)} of {len(cables)} cables")

    def _may_be_replaced(self, cable: Node, nodes: Nodes) -> bool:
        """Return whether a row wants one of the ports of a cable, or a new row describes one of them."""
        ports = {nodes[port].row_id for port in cable.links[ENDS]}
        is_wanted = any(not ports.isdisjoint(row.fields.get(ENDS, ())) for row in self._rows.values())
        return is_wanted or not ports.isdisjoint(self._reentered)

    def _check_ports_beside_dropped_cables(self, source: str, nodes: Nodes, dropped: Set[str]) -> None:
        """Check that a new MTU has arrived at each port of a cable whose delete waits or was rejected.

        The change may wait if the port or its switch differs from its row in another way too, or was edited by hand.
        """
        differing = list_row_facts(self._rows) - list_node_facts(nodes)
        with_other_change = {fact.row_id for fact in differing if fact.field != "mtu"}
        edited = {node_id for node_id, _ in self._set_by_hand}
        for cable in dropped & nodes.keys():
            for port_id in nodes[cable].links.get(ENDS, frozenset()) - dropped - edited:
                port = nodes[port_id]
                row = self._rows[port.row_id]
                if row.source != source or not with_other_change.isdisjoint([port.row_id, *row.fields["device"]]):
                    continue
                if row.fields["mtu"] != port.values["mtu"]:
                    self.fail("a dropped cable does not freeze its port", "the MTU has not arrived", port.row_id)

    def check_questions(self, review: Review, nodes: Nodes) -> None:
        """Check that a new request is about manual edits or entered values only where somebody has made an edit."""
        for node_id, node_ids in review.about_edits.items():
            node = nodes[node_id]
            concerned = node_ids | self.manual_work.find_cables_plugged_into(node_ids)
            if node.kind == CABLE:  # It may need a port into which somebody has plugged another cable.
                site = node.row_id // IDS_PER_SITE
                concerned = {key for key, other in nodes.items() if other.row_id // IDS_PER_SITE == site}
            if self._entered.is_needless_question(concerned):
                self.fail("only people make manual edits", f"a request says so of this {node.kind}", node.row_id)

    def check_new_request(self, review: Review, nodes: Nodes) -> None:
        """Check that a request asks one question, which has had no answer. ``nodes`` are those after its pass."""
        for subject in list_unconnected_changes(review, nodes):
            self._fail_change("a request about edits has no unconnected change", subject, review, nodes)
        for subject in list_plain_edits_beside_deletes(review, nodes):
            self._fail_change("an edit shares no answer with unconnected deletes", subject, review, nodes)
        for node_id, name in self.kept_edits.list_asked_again(review):
            self.fail("no sync asks again about a kept edit", f"a request writes {name}", nodes[node_id].row_id)

    def _fail_change(self, check: str, subject: Subject, review: Review, nodes: Nodes) -> None:
        if isinstance(subject, Key):
            kind, row_id = subject.kind, int(review.creates[subject][KINDS[subject.kind].marker])
        else:
            kind, row_id = nodes[subject].kind, nodes[subject].row_id
        self.fail(check, f"the change of this {kind} is in the wrong request", row_id)

    def check_delete_limit(
        self, waiting: Sequence[Review], confirmable: Sequence[Review], before: Nodes, after: Nodes
    ) -> None:
        """Check that ``max_deletes`` counts a whole sync. ``confirmable`` are its new requests without an approver."""
        deleted = before.keys() - after.keys()
        total = len(deleted) + count_deletes(waiting)
        if total <= self._max_deletes:
            return
        unguarded = deleted.union(*(review.deletes for review in confirmable))
        for node_id in sorted(unguarded):
            detail = f"it is one of {total} deletes, but needs no approver"
            self.fail("max_deletes counts the whole sync", detail, before[node_id].row_id)

    def check_verdicts(
        self, source: str, plans: Sequence[Verdicts], before: Nodes, after: Nodes, requests: Requests
    ) -> None:
        """Check that each dropped object has a verdict whose reason is true. Call ``check_pass`` first."""
        own = {node_id for node_id, node in before.items() if self._sources[node.row_id] == source}
        dropped = own & self._find_dropped(before, after)
        labels = {row.fields["label"] for row in self._rows.values() if row.kind == CABLE}
        reentered = set()  # A new row has their key, and so may describe them.
        for node_id in dropped:
            if before[node_id].row_id in self._reentered or before[node_id].values.get("label") in labels:
                reentered.add(node_id)
        needed = self._find_peers_of_unsynced_switches(source, before) | self._find_peers_linked_by_hand(before)
        facts = PassFacts(
            existing=own,
            left=dropped - reentered,
            with_row=before.keys() - dropped,
            deleted=before.keys() - after.keys(),
            waiting=requests.waiting,
            prunes=True,
            kept=self._kept.listed,
            rejected=requests.rejected,
            needed=needed | _find_cabled_to(needed, dropped, before),
            has_older_request=requests.has_older_request,
        )
        for node_id, detail in iter_false_verdicts(facts, plans):
            self.fail("each verdict is true", f"this {before[node_id].kind} {detail}", before[node_id].row_id)

    def _find_peers_of_unsynced_switches(self, source: str, nodes: Nodes) -> set[str]:
        """Return what a switch or its parts link to, if its row wants a name that another source's switch still has.

        Such a row is a problem, so the rows of its parts are not synced either, and their links stay.
        """
        taken_names = set()
        for node in nodes.values():
            if node.kind == DEVICE and self._sources[node.row_id] != source:
                taken_names.add(node.values["name"])
        peers: set[str] = set()
        for node in nodes.values():
            row = self._rows.get(_find_topmost_parent(node, nodes).row_id)
            if row is not None and row.source == source and row.kind == DEVICE and row.fields["name"] in taken_names:
                peers.update(*node.links.values())
        return peers

    def _find_peers_linked_by_hand(self, nodes: Nodes) -> set[str]:
        """Return the nodes to which a person has linked another node. Such a link stays, and so must its peer."""
        return {entry.value for entry in self._entered.present if entry.field in nodes[entry.node_id].links}

    def check_in_sync(self, source: str, rows: Rows, nodes: Nodes) -> None:
        """Check that the objects of a source equal its rows, apart from the values and objects that people keep."""
        own_rows = {row_id: row for row_id, row in rows.items() if row.source == source}
        own_nodes = {node_id: node for node_id, node in nodes.items() if self._sources[node.row_id] == source}
        for node_id, node in own_nodes.items():
            if node.row_id not in rows and node_id not in self._kept.listed:
                detail = f"no rejection has kept this {node.kind}"
                self.fail("in_sync leaves only kept objects without a row", detail, node.row_id)
        own_nodes = dict(self._omit_kept_objects(own_rows, own_nodes))
        wanted = self.manual_work.list_wanted_facts(own_rows, own_nodes)
        self.require_equal("in_sync is true", list_node_facts(own_nodes), wanted)
        self._entered.note_synced_values(list_row_entries(own_rows, own_nodes))

    def check_kept_count(self, status: SyncStatus, nodes: Nodes) -> None:
        """Check that a sync which is in sync reports each kept object, under a request that has listed the object."""
        staying = set()
        for node_id in self._kept.listed & nodes.keys():
            if self._sources[nodes[node_id].row_id] == status.source:
                staying.add(node_id)
        for detail in self._kept.iter_false_counts(status.kept_by_run, staying):
            self.fail("status counts the kept objects", detail)

    def _omit_kept_objects(self, rows: Rows, nodes: Nodes) -> Nodes:
        """Return some nodes without the kept objects, and without the links to them."""
        kept = self._kept.listed & nodes.keys()
        if kept:
            self.allow(Allowance.KEPT_OBJECT)
        others = {}
        for node_id, node in nodes.items():
            if node_id in kept:
                continue
            values = dict(node.values)
            if node.kind == CABLE and node.links[ENDS] & kept and node.row_id in rows:
                values["label"] = rows[node.row_id].fields["label"]  # A made-up label still names the kept end.
            links = {name: peers - kept for name, peers in node.links.items()}
            others[node_id] = replace(node, values=values, links=links)
        return others

    def _check_delete_by_pass(self, node_id: str, before: Nodes, dropped: set[str]) -> None:
        node = before[node_id]
        protected = self._kept.protected
        if node_id in protected or not protected.isdisjoint(node.links.get(ENDS, ())):
            detail = f"a pass has deleted this {node.kind}"
            self.fail("only an approval deletes a kept object or its part", detail, node.row_id)
        if node_id in self._kept.undecided:
            self.fail("a delete that left a request needs a decision", "a pass has made it", node.row_id)
        is_dropped_cable = node.kind == CABLE and node_id in dropped
        if not (self._exempts_cables and is_dropped_cable):
            self.fail("only an approval deletes", f"a pass has deleted this {node.kind}", node.row_id)
            return
        dropped_ports = {before[port].row_id for port in node.links[ENDS] & dropped}
        if not dropped_ports:
            self.allow(Allowance.EXEMPT_CABLE)
        elif dropped_ports <= self._reentered:
            self.allow(Allowance.REENTERED_SWITCH)
        else:
            detail = f"a pass has deleted the cable of the dropped ports {sorted(dropped_ports)}"
            self.fail("an object that was not deleted stays whole", detail, node.row_id)

    def _note_rows(self, source: str, rows: Rows, nodes: Nodes) -> None:
        own_rows = {row_id: row for row_id, row in rows.items() if row.source == source}
        other_rows = {row_id: row for row_id, row in self._rows.items() if row.source != source}
        self._rows = own_rows | other_rows
        self._sources.update(dict.fromkeys(own_rows, source))
        self._reentered.difference_update(own_rows)
        self._note_reentered_switches(self._rows, nodes)

    def _note_reentered_switches(self, rows: Rows, nodes: Nodes) -> None:
        synced_rows = {node.row_id for node in nodes.values()}
        new_names = set()
        for row_id, row in rows.items():
            if row.kind == DEVICE and row_id not in synced_rows:
                new_names.add(row.fields["name"])
        for node in nodes.values():
            switch = _find_topmost_parent(node, nodes)
            is_dropped = node.row_id not in rows and switch.row_id not in rows
            if is_dropped and switch.kind == DEVICE and switch.values["name"] in new_names:
                self._reentered.add(node.row_id)

    # After each decision

    def check_other_requests(self, review: Review, others: Iterable[Review], before: Nodes, after: Nodes) -> None:
        """Check that an approval has left alone what only the other waiting requests list."""
        for other in others:
            for node_id in iter_foreign_changes(review, other, before, after):
                node = before.get(node_id) or after[node_id]
                self.fail("an approval answers only its own request", f"it has changed this {node.kind}", node.row_id)

    def check_split(self, whole: Review, part: Review, rest: Review, only: Collection[str], nodes: Nodes) -> None:
        """Check the two runs that have replaced a request."""
        for subject in iter_unselected(part, only, nodes):
            self._fail_change("a part has only selected changes", subject, nodes)
        for subject in iter_lost_or_doubled(whole, part, rest):
            self._fail_change("the parts add up to the request", subject, nodes)

    def check_rest(self, rest: Review, confirmable: Iterable[Review], before: Nodes, after: Nodes) -> None:
        """Check that a pass has left to an approver what remains of a request that needed one."""
        check = "the rest needs the same authority"
        for node_id in iter_foreign_changes(Review(), rest, before, after):
            self._fail_change(check, node_id, {**before, **after})
        for review in confirmable:
            for subject in rest.change_ids.keys() & review.change_ids.keys():
                self._fail_change(check, subject, after)

    def _fail_change(self, check: str, subject: object, nodes: Nodes) -> None:
        node = nodes.get(subject)
        self.fail(check, f"the change of {node.kind if node else subject}", node.row_id if node else None)

    def check_approval(self, review: Review, before: Nodes, after: Nodes) -> None:
        """Check that an approval has written only what its review showed."""
        self._entered.note_decision(filter(review.shows_loss, self._entered.present))
        self._check_entered_values(before, after)
        self._check_writes(before, after)
        self._check_twins(review, before, after)
        check = "an approval writes only what it showed"
        deleted = before.keys() - after.keys()
        for node_id in sorted(deleted - review.deletes.keys()):
            self.fail(check, f"it has deleted this {before[node_id].kind}", before[node_id].row_id)
        self._check_kept_deletes(review, before, after)

        for node_id, node in after.items():
            if node_id in before:
                shown = review.updates.get(node_id, {})
                cut_peers = {peer_id for peer_id in deleted if node_id in review.deletes.get(peer_id, ())}
                changed = list_changed_fields(before[node_id], node, cut_peers)
            else:
                shown = review.creates.get(build_key(node, after), {})
                changed = [name for name, value in node.fields.items() if value]
            for name in changed:
                if not _is_shown(shown, node, name, after):
                    self.fail(check, f"it has written {name}, and showed {shown}", node.row_id)

    def check_refusal(self, review: Review, nodes: Nodes, message: str | None) -> None:
        """Check that a current request was refused only because of a new twin, and for the first time."""
        row_ids = self._twins.list_unmentioned(review, nodes)
        if not row_ids:
            self.fail("requests can be answered in any order", f"a run is refused: {message}")
            return
        self.allow(Allowance.NEW_TWIN)
        for row_id in self._twins.note_refusal(row_ids):
            self.fail("no refusal repeats", f"a second request is refused: {message}", row_id)

    def _check_kept_deletes(self, review: Review, before: Nodes, after: Nodes) -> None:
        deleted = before.keys() - after.keys()
        protected = deleted & self._kept.protected
        in_the_way = {node_id for node_id in protected if _is_displaced(before[node_id], before, after)}
        causes = (deleted - protected) | in_the_way
        needed = _find_taken_along(causes, {node_id: before[node_id] for node_id in deleted})
        for node_id in sorted(protected):
            node = before[node_id]
            if node_id not in needed:
                self.fail("a rejected delete is not made", f"this {node.kind} is gone", node.row_id)
            elif not review.names_keeper:
                self.fail("a request says who kept what it deletes", f"this {node.kind} was kept", node.row_id)
            else:
                self.allow(Allowance.IN_THE_WAY if node_id in in_the_way else Allowance.ASKED_AGAIN)

    def check_rejection(
        self, run_id: str, review: Review, before: Nodes, after: Nodes, *, only: Sequence[str], remainder: Review
    ) -> None:
        """Check that a rejection has written nothing, and that nothing which it keeps goes on waiting.

        ``only`` has the node ids that the person has named, and ``remainder`` shows the changes that still wait.
        """
        self.require_equal("a rejection writes nothing", list_node_facts(after), list_node_facts(before))
        refused = []
        for node_id in review.updates.keys() - remainder.updates.keys():
            refused += [(node_id, name) for name in review.updates[node_id]]
        self.manual_work.note_rejection(refused, self._rows, before)
        if not only:  # The person names only deletes. An update that depends on one leaves without an answer.
            self.kept_edits.note_keep(review, review.updates.keys() - remainder.updates.keys(), before)
        links = {node_id: node.links for node_id, node in before.items()}
        deletes, waiting = review.deletes.keys() & before.keys(), remainder.deletes.keys()
        kept = self._kept.note_rejection(run_id, deletes, links, only=only, remainder=waiting)
        for node_id in sorted(kept & waiting):
            self.fail("a rejection by name spares what it keeps", "it still waits", before[node_id].row_id)

    def note_lifted_rejections(self) -> None:
        self.manual_work.note_lifted_rejections()
        self.kept_edits.note_lifted_rejections()
        self._kept = KeptObjects()

    # After each pass and each approval

    def check_serial_limit(self, before: Nodes, after: Nodes) -> None:
        """Check that a step of the product has stayed within the allowance, which all steps and sources share."""
        self.serials.note_writes(before, after)
        count = len(self.serials.unapproved)
        if self._max_serials is not None and count > self._max_serials:
            self.fail("no hour has more unapproved changes than the limit", f"{count} serial numbers have changed")

    def _check_writes(self, before: Nodes, after: Nodes) -> None:
        self.check_serial_limit(before, after)
        dropped = self._find_dropped(before, after)
        new_ids = {node.row_id: node_id for node_id, node in after.items()}
        for node_id, node in before.items():
            if node.row_id in self._rows and new_ids.get(node.row_id) != node_id:
                self.fail("a row keeps its node", "its node was deleted, or has another row", node.row_id)
            if node_id in after:
                self._check_links(node_id, before, after, dropped)

    def _check_twins(self, review: Review, before: Nodes, after: Nodes) -> None:
        for row_id in self._twins.list_undecided(review, before, after):
            self.fail("no object is duplicated without a decision", "another source has a twin of this switch", row_id)

    def _check_entered_values(self, before: Nodes, after: Nodes) -> None:
        self._entered.note_source_values(list_row_entries(self._rows, before) | list_row_entries(self._rows, after))
        contents = list_node_entries(after)
        for node_id, name, value in self._entered.list_undecided_losses(contents):
            detail = f"this {before[node_id].kind} has lost {value!r} in {name}"
            self.fail("what a person entered goes only by a decision", detail, before[node_id].row_id)
        for entry in self.manual_work.list_kept_values(self._rows, before) - contents:  # Not even by a decision.
            has_lost_peer = entry.field in before[entry.node_id].links and entry.value not in after
            if not has_lost_peer and not self._entered.may_be_from_source(entry):
                self.fail(
                    "a blank keeps what a person entered", f"{entry.field} was erased", before[entry.node_id].row_id
                )
        for entry in self._entered.present - contents:
            if self._entered.may_be_from_source(entry):
                self.allow(Allowance.SUPPLIED_VALUE)
        self._entered.note_contents(contents)

    def _check_links(self, node_id: str, before: Nodes, after: Nodes, dropped: set[str]) -> None:
        node = before[node_id]
        for name, old_peers in node.links.items():
            new_peers = after[node_id].links[name]
            lost, gained = old_peers - new_peers, new_peers - old_peers
            has_fixed_places = name == ENDS or name not in LISTS  # A new tag or VLAN replaces no other.
            is_move = has_fixed_places and len(gained) >= len(lost) and node_id not in dropped
            for peer_id in sorted(lost):
                dropped_rows = {before[end].row_id for end in (node_id, peer_id) if end in dropped}
                if not dropped_rows or peer_id not in after:  # The delete of a peer has its own checks.
                    continue
                if is_move:
                    self.allow(Allowance.REPLACED_PEER)
                elif dropped_rows <= self._reentered:
                    self.allow(Allowance.REENTERED_SWITCH)
                else:
                    detail = f"{name} has lost row {before[peer_id].row_id}"
                    self.fail("an object that was not deleted stays whole", detail, node.row_id)

    def _find_dropped(self, before: Nodes, after: Nodes) -> set[str]:
        dropped = set()
        for node_id, node in before.items():
            if after.get(node_id, node).row_id not in self._rows:  # A new row may have got the node in this step.
                dropped.add(node_id)
        return dropped

    # After each manual edit

    def note_manual_edit(self, before: Nodes, after: Nodes) -> None:
        self.manual_work.note_edit(before, after)
        self._entered.note_source_values(list_row_entries(self._rows, after))

    def note_new_row(self, row_id: int, source: str) -> None:
        """Note which source will have the row of an object that a person has made."""
        self._sources[row_id] = source

    def needs_taken_port(self, review: Review, nodes: Nodes) -> bool:
        """Return whether a request needs a port of a cable that was moved by hand, and leaves that cable alone."""
        needed = set()
        for fields in [*review.creates.values(), *review.updates.values()]:
            needed.update(fields.get(ENDS, ()))
        renamed = apply_shown_values(review, nodes)  # A review refers to objects by their new names.
        for (cable, name), ports in self._set_by_hand.items():
            is_moved = name == ENDS and cable in nodes and nodes[cable].links[ENDS] == ports
            is_in_request = cable in review.deletes or ENDS in review.updates.get(cable, {})
            if is_moved and not is_in_request and any(build_key(renamed[port], renamed) in needed for port in ports):
                return True
        return False

    # At the end

    def check_runs(self, runs: Iterable[Run]) -> None:
        for run in runs:
            if run.failed or run.unknown:  # The writer repeats a write whose answer was lost.
                self.fail("no write fails", f"a run is {run.state}: {run.message}")

    def check_replay(self, states: Mapping[str, Mapping[str, Any]], nodes: Nodes) -> None:
        """Compare the records of ``replay --state``, by node id, with Infrahub."""
        check = "the replayed state equals Infrahub"
        states = {node_id: state for node_id, state in states.items() if not state["found_deletion"]}
        for node_id in sorted(states.keys() - nodes.keys()):
            self.fail(check, f"only the ledger has {states[node_id]['identity']}")
        for node_id, node in nodes.items():
            state = states.get(node_id)
            if state is None:
                self.fail(check, "the ledger does not have it", node.row_id)
                continue
            for name, value in node.fields.items():
                if _is_replayed(state, node, name, nodes):
                    continue
                if (node_id, name) in self._set_by_hand and self._set_by_hand[node_id, name] == value:
                    self.allow(Allowance.VALUE_BY_HAND)
                else:
                    replayed = f"{state['fields'].get(name)!r} with the peers {state['peer_ids'].get(name)}"
                    self.fail(check, f"{name} is replayed as {replayed}", node.row_id)

    def check_blame(self, blame: Blame, state: Mapping[str, Any] | None) -> None:
        """Check that an object's record in ``replay --state`` has exactly the found values of its blame."""
        blamed = {item.field: item.found.value for item in blame.fields if item.found}
        replayed = {name: state["fields"][name] for name in state["found"]} if state else {}
        if replayed != blamed:
            self.fail("the replayed state agrees with blame", f"{blame.node.name} has {replayed}, not {blamed}")

    def check_found_links(self, histories: Mapping[str, FoundHistory], nodes: Nodes) -> None:
        """Check that a mapped link is "found in Infrahub" only if a person has changed it there."""
        for node_id, history in histories.items():
            for found in history.changes:
                if found.field in nodes[node_id].links and (node_id, found.field) not in self._set_by_hand:
                    self.fail("only a link that was changed by hand is found", found.field, nodes[node_id].row_id)


def _is_shown(shown: ShownFields, node: Node, name: str, nodes: Nodes) -> bool:
    """Return whether a review has shown the value that a field now has."""
    if name not in shown:
        return False
    if name in node.values:
        return bool(shown[name] == node.values[name])
    peers = set()
    for peer_id in node.links[name]:
        peers.add(peer_id if peer_id in shown[name] else build_key(nodes[peer_id], nodes))
    return bool(shown[name] == peers)


def _is_replayed(state: Mapping[str, Any], node: Node, name: str, nodes: Nodes) -> bool:
    """Return whether a record of ``replay --state`` has the value that a field has."""
    if name in node.values:
        return bool(state["fields"].get(name) == node.values[name])
    references = list_references(state["fields"].get(name))
    peer_ids = state["peer_ids"].get(name, [])
    return set(peer_ids) == node.links[name] and _names_peers(references, peer_ids, nodes)


def _is_displaced(node: Node, before: Nodes, after: Nodes) -> bool:
    """Return whether another object now has the key of a deleted node or, if that was a cable, one of its ports."""
    for other in after.values():
        if other.kind != node.kind:
            continue
        if build_key(other, after) == build_key(node, before):
            return True
        if node.kind == CABLE and other.links[ENDS] & node.links[ENDS]:
            return True
    return False


def _find_taken_along(removed: Set[str], deleted: Nodes) -> set[str]:
    """Return the deleted nodes that could not have stayed whole without the ``removed`` ones.

    A node takes along whatever refers to it, and a port that is taken along takes its switch. But a cable takes no
    port, and an address takes no switch.
    """
    takes = defaultdict(set)
    for node_id, node in deleted.items():
        for name, peers in node.links.items():
            if name == "primary_address":
                continue
            for peer_id in peers & deleted.keys():
                takes[peer_id].add(node_id)
                if name == "device":
                    takes[node_id].add(peer_id)
    return find_reachable(takes, removed)


def _find_cabled_to(staying: Set[str], dropped: Set[str], nodes: Nodes) -> set[str]:
    """Return the dropped switches that a staying cable blocks, with their parts and what these refer to.

    A cable stays if a switch at one of its ends does, or if a person has plugged it into one of the ``staying`` ports.
    """
    links = {node_id: node.links for node_id, node in nodes.items()}
    switches = {node_id for node_id in staying if nodes[node_id].kind == DEVICE}
    blocked = {node_id for node_id in find_referents(staying, links) & dropped if nodes[node_id].kind == DEVICE}
    while True:
        cables = {node_id for node_id in find_parts(switches | blocked, links) if nodes[node_id].kind == CABLE}
        ends = {node_id for node_id in find_referents(cables, links) & dropped if nodes[node_id].kind == DEVICE}
        if ends <= blocked:
            return find_referents(find_parts(blocked, links), links)
        blocked |= ends


def _find_topmost_parent(node: Node, nodes: Nodes) -> Node:
    for link in PARENT_LINKS:
        for parent_id in node.links.get(link, ()):
            return _find_topmost_parent(nodes[parent_id], nodes)
    return node


def _names_peers(references: Sequence[Mapping[str, Any]], peer_ids: Sequence[str], nodes: Nodes) -> bool:
    """Return whether each reference has the present key of the node at its place in ``peer_ids``."""
    if len(references) != len(peer_ids):
        return False
    for reference, peer_id in zip(references, peer_ids, strict=True):
        peer = nodes[peer_id]
        for name in KINDS[peer.kind].identifiers:
            part = reference["identity"].get(name)
            if name in peer.links:
                is_same = _names_peers(list_references(part), list(peer.links[name]), nodes)
            else:
                is_same = part == peer.values[name]
            if not is_same:
                return False
    return True
