"""The states of the small world, and the steps that lead from one to another.

=========================  =============================================================================================
``remove sw1 sw2``         Remove switches from all sheets. Only one edit can get several into the same request.
``remove sw1/ports``       Remove one row.
``restore sw1``            Restore a switch in all sheets. ``restore sw1/ports`` restores one row.
``repatch C2``             Replace the cable with one that needs its port on sw1 (C2) or on sw2 (C3).
``label``                  Give the cable a label, which changes its key, and change its status in the same edit.
``edit sw2:eth0``          Change the description of a port whose cable has left the sheets, but is still in Infrahub.
``mistype``                Add a cable between two unknown switches. The search does not take this step.
``wait``                   Let the grace period pass.
``approve``, ``reject``    Decide about the request. If two requests wait, ``approve 2`` decides about the second.
``keep sw1``               Run ``reject --only sw1``.
``lift``                   Lift the oldest rejection that is in force. ``lift 2`` lifts the next.
=========================  =============================================================================================

``repatch`` and ``label`` also enter the switches and the ports at both ends, if their rows are missing.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from typing import NamedTuple

from tests.simulations.fuzz.small_world.sheets import (
    CABLE_ENDS,
    FIRST_ROWS,
    LABELLED_CABLE,
    MISTYPED_ROW,
    REPATCHED_CABLES,
    SWITCHES,
    list_described,
    list_gone,
    remove_rows,
    replace_cable,
    restore_rows,
)
from tests.support.kept_objects import KeptObjects, Links


class Step(NamedTuple):
    action: str
    arguments: tuple[str, ...] = ()

    def __str__(self) -> str:
        return " ".join([self.action, *self.arguments])


WAIT = Step("wait")


def parse_steps(text: str) -> list[Step]:
    """Read steps that are separated by semicolons."""
    steps = []
    for words in text.split(";"):
        action, *arguments = words.split()
        steps.append(Step(action, tuple(arguments)))
    return steps


def format_steps(steps: Iterable[Step]) -> str:
    return "; ".join(map(str, steps))


@dataclass(frozen=True, order=True)
class Request:
    """What the review of a request shows. All objects are given by their names, in sorted order.

    Attributes:
        deletes: The objects that it deletes, including the cascades.
        releases: The objects whose grace period it starts.
        nameable: The objects that a rejection can name, because they do not just go with another.
        writes: The action and the kind of each other change, such as ``create DcimCable``.
        causes: The causes of its holds.
        is_flagged: Whether it is held as a mass delete, or because it exceeds ``max_deletes``.
        needs_approver: Whether it needs an approver. Otherwise it needs a confirmation.
        names_keeper: Whether the reason for a hold names the person, which says that she has kept an object.
    """

    run_id: str = field(compare=False)
    deletes: tuple[str, ...]
    releases: tuple[str, ...]
    nameable: tuple[str, ...]
    writes: tuple[str, ...]
    causes: tuple[str, ...]
    is_flagged: bool
    needs_approver: bool
    names_keeper: bool

    @property
    def creates_cable(self) -> bool:
        return "create DcimCable" in self.writes

    @property
    def renames_cable(self) -> bool:
        return "update DcimCable" in self.writes

    def __str__(self) -> str:
        changes = [f"delete {name}" for name in self.deletes]
        changes += [f"release {name}" for name in self.releases]
        decision = "an approver" if self.needs_approver else "a confirmation"
        return f"{', '.join([*changes, *self.writes])} (needs {decision}: {', '.join(self.causes)})"


class Rejection(NamedTuple):
    """What the history remembers about a rejection, besides the objects that it keeps.

    Attributes:
        needed_approver: Whether its request needed an approver.
        doubts_source: Whether its request was flagged, and was rejected as a whole.
        releases: The objects whose release it has rejected, and that have neither returned nor been deleted.
    """

    needed_approver: bool
    doubts_source: bool
    releases: frozenset[str]


@dataclass(frozen=True)
class State:
    """The sheets, Infrahub and the status of the sync, with what the history has recorded.

    Attributes:
        rows: The names of the rows in the sheets.
        edited_ports: The ports whose description the person has changed in the sheets.
        due: The objects whose grace period has passed.
        rejections: The history's own record of each rejection that nobody has lifted, by run id.
        kept: The history's own record, by the names of the objects. Copy it before changing it.
        rejected: The requests that the person has rejected, oldest first, while the ledger has their rejections.
        ids: The node id of each object in Infrahub, by its name.
        links: The links between those objects, by their names.
        descriptions: The description of each port in Infrahub.
        status: The state of the sync, such as ``in_sync``.
        error: The error of the last pass, if it has failed.
        warnings: The warnings of the last pass.
        requests: The requests that wait.
        rejected_changes: The ledger's view of each rejection, by run id. It only tells states apart.
    """

    rows: frozenset[str] = FIRST_ROWS
    edited_ports: frozenset[str] = frozenset()
    due: frozenset[str] = frozenset()
    rejections: Mapping[str, Rejection] = field(default_factory=dict)
    kept: KeptObjects = field(default_factory=KeptObjects)
    rejected: Sequence[Request] = ()
    ids: Mapping[str, str] = field(default_factory=dict)
    links: Links = field(default_factory=dict)
    descriptions: Mapping[str, str] = field(default_factory=dict)
    status: str = ""
    error: str | None = None
    warnings: Sequence[str] = ()
    requests: Sequence[Request] = ()
    rejected_changes: Mapping[str, Hashable] = field(default_factory=dict)

    @property
    def leaving(self) -> set[str]:
        """The objects that are in Infrahub, although no row mentions them."""
        return list_gone(self.rows) & self.ids.keys()

    @property
    def rejected_releases(self) -> set[str]:
        return {name for rejection in self.rejections.values() for name in rejection.releases}

    def build_key(self) -> Hashable:
        """Return a value that is equal for two states if they differ only in their ids.

        The key ignores what the ledger claims, and its earlier runs. The search explores only one state for each key.
        """
        by_run = defaultdict(set)
        for entry in self.kept.entries:
            by_run[entry.run_id].add(entry._replace(run_id=""))
        with_releases = {run_id for run_id, rejection in self.rejections.items() if rejection.releases}
        rejections = set()
        for run_id in by_run.keys() | self.rejected_changes.keys() | with_releases:
            rejections.add((frozenset(by_run[run_id]), self.rejections.get(run_id), self.rejected_changes.get(run_id)))
        objects = frozenset((name, frozenset(links.items())) for name, links in self.links.items())
        return self.rows, self.edited_ports, self.due, objects, self.status, tuple(self.requests), frozenset(rejections)

    def __str__(self) -> str:
        lines = [self.status, *(f"waiting: {request}" for request in self.requests)]
        record = {
            "kept": self.kept.protected,
            "undecided": self.kept.undecided,
            "release rejected": self.rejected_releases,
            "due": self.due,
        }
        for title, names in record.items():
            if names:
                lines.append(f"{title}: {', '.join(sorted(names))}")
        return "\n    ".join([*lines, *self.warnings])


def edit_rows(rows: frozenset[str], step: Step) -> frozenset[str]:
    """Return the rows after a step. A decision leaves them as they are."""
    match step.action:
        case "remove":
            return remove_rows(rows, step.arguments)
        case "restore":
            return restore_rows(rows, step.arguments)
        case "repatch":
            return replace_cable(rows, step.arguments[0])
        case "label":
            return replace_cable(rows, LABELLED_CABLE)
        case "mistype":
            return rows | {MISTYPED_ROW}
    return rows


def list_removals(state: State) -> list[Step]:
    steps = []
    for count in range(1, len(SWITCHES) + 1):
        steps += [Step("remove", switches) for switches in combinations(SWITCHES, count)]
    steps += [Step("remove", (row,)) for row in sorted(state.rows)]
    return _omit_repeated_edits(state, steps)


def list_decisions(state: State) -> list[Step]:
    steps = []
    for index, request in enumerate(state.requests):
        steps += [_build_decision("approve", index), _build_decision("reject", index)]
        steps += [Step("keep", (name,)) for name in request.nameable]
    return list(dict.fromkeys(steps))


def list_port_edits(state: State) -> list[Step]:
    """Return an edit of each port that has a row, although its cable has left the sheets."""
    ports: set[str] = set()
    for cable in state.leaving & CABLE_ENDS.keys():
        ports |= state.links[cable]["connected_endpoints"]
    editable = (ports & list_described(state.rows)) - state.edited_ports
    return [Step("edit", (port,)) for port in sorted(editable)]


def list_answers(state: State) -> list[Step]:
    """Return the steps that follow the first removal. A port can be edited before anybody has decided."""
    return [*list_decisions(state), *list_port_edits(state)]


def list_all_steps(state: State) -> list[Step]:
    edits = [Step("restore", (name,)) for name in (*sorted(FIRST_ROWS), *SWITCHES)]
    edits += [Step("repatch", (cable,)) for cable in REPATCHED_CABLES]
    edits.append(Step("label"))
    lifts = [_build_decision("lift", index) for index in range(len(state.rejected))]
    return [*_omit_repeated_edits(state, edits), *list_removals(state), *list_answers(state), *lifts]


def select_request(requests: Sequence[Request], step: Step) -> Request:
    """Return the request that a decision or a lift is about."""
    if step.action == "keep":
        return next(request for request in requests if step.arguments[0] in request.nameable)
    return requests[int(step.arguments[0]) - 1 if step.arguments else 0]


def _build_decision(action: str, index: int) -> Step:
    return Step(action, (str(index + 1),) if index else ())


def _omit_repeated_edits(state: State, edits: Iterable[Step]) -> list[Step]:
    """Return the edits that change the rows, and only the first of those that have the same result."""
    results = {state.rows}
    distinct = []
    for edit in edits:
        rows = edit_rows(state.rows, edit)
        if rows not in results:
            results.add(rows)
            distinct.append(edit)
    return distinct
