"""What must hold when a person approves only a part of a request. Each function yields the changes that break it."""

from collections.abc import Collection, Iterator

from tests.simulations.fuzz.inventory import ADDRESS, CABLE, IDS_PER_SITE, KINDS, LAG, PORT
from tests.simulations.fuzz.nodes import Nodes
from tests.simulations.fuzz.reviews import Key, Review, Subject

_COMPONENT_KINDS = (PORT, LAG, CABLE, ADDRESS)


def list_changes_of_site(review: Review, nodes: Nodes, site: int) -> list[Subject]:
    """Return the changes that a request has for one site, in an order that does not depend on node ids."""
    row_ids = {}
    for subject in review.change_ids:
        if isinstance(subject, Key):
            row_ids[subject] = int(review.creates[subject][KINDS[subject.kind].marker])
        elif subject in nodes:
            row_ids[subject] = nodes[subject].row_id
    return sorted((subject for subject, row_id in row_ids.items() if row_id // IDS_PER_SITE == site), key=row_ids.get)


def iter_unselected(part: Review, selected_ids: Collection[str], nodes: Nodes) -> Iterator[Subject]:
    """Yield each change of a part that was not selected. To select an object is to select the deletes of its parts."""
    for subject, change_id in part.change_ids.items():
        if change_id in selected_ids:
            continue
        loses_its_whole = not part.deletes.keys().isdisjoint(part.deletes.get(subject, ()))
        if not (loses_its_whole and nodes[subject].kind in _COMPONENT_KINDS):
            yield subject


def iter_lost_or_doubled(whole: Review, part: Review, rest: Review) -> Iterator[Subject]:
    """Yield each change that is not in exactly one of the two parts, or is not as the request had it."""
    for subject in {*_list_subjects(whole), *_list_subjects(part), *_list_subjects(rest)}:
        found = [_get_change(review, subject) for review in (part, rest) if subject in _list_subjects(review)]
        if found != [_get_change(whole, subject)]:
            yield subject


def _list_subjects(review: Review) -> set[Subject]:
    return {*review.creates, *review.updates, *review.deletes}


def _get_change(review: Review, subject: Subject) -> object:
    return review.creates.get(subject), review.updates.get(subject), review.deleted_values.get(subject)
