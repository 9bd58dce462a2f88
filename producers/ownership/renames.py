"""Checks of the rows that match a node with another key."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from producers.diff.matching import Matcher, PreviousMatches
from producers.errors import PlanRefusedError, SuspiciousRenameError
from producers.extract.destination import DestinationSide
from producers.extract.records import ObservedRecord, SourceRecord

MIN_MASS_RENAMES = 10
"""The number of renames from which renaming most objects of a kind needs confirmation."""

_NEXT_ACTION = "use --confirm-renames if the objects were renamed, or --rebind-rows if the rows have new ids"


@dataclass(frozen=True, slots=True)
class Rename:
    """A row whose key differs from that of its node. ``holders`` are the nodes that have the row's key now."""

    record: SourceRecord
    node: ObservedRecord
    holders: Sequence[ObservedRecord]


def find_renames(records: Sequence[SourceRecord], matcher: Matcher) -> list[Rename]:
    """Return the rows whose own key changes. The children of a renamed object are not among them."""
    renames = []
    for record in records:
        node = matcher.matches.get_node(record)
        if node is not None and node.identity_text != record.identity_text and not record.is_skipped:
            holders = matcher.find_by_identifiers(record)
            if node not in holders:
                renames.append(Rename(record, node, holders))
    return renames


def require_stable_ids(
    source: str, renames: Sequence[Rename], records: Sequence[SourceRecord], matcher: Matcher, previous: PreviousMatches
) -> None:
    """Raise ``PlanRefusedError`` if the renames suggest that the source has given its ids to other rows."""
    by_kind: dict[str, list[Rename]] = defaultdict(list)
    for rename in renames:
        # If the row still has the key that it claimed, the node was renamed by hand or by another source.
        is_new_key = previous.identities.get(rename.node.id) != rename.record.identity_text
        if is_new_key and rename.node.id in previous.get_node_ids(rename.record):
            by_kind[rename.node.kind].append(rename)
    errors = [
        _build_error(rename, reason)
        for kind, group in by_kind.items()
        for rename, reason in _find_suspicious(group, [row for row in records if row.kind == kind], matcher, previous)
    ]
    if errors:
        raise PlanRefusedError(
            f"The row ids of {source} seem to have been reassigned.",
            checked=f"the renames of {source}",
            findings=[finding for error in errors for finding in error.findings],
            next_action=_NEXT_ACTION,
        )


def skip_ambiguous(renames: Sequence[Rename], matcher: Matcher) -> list[str]:
    """Skip the rows that could describe more than one node, and return a warning for each."""
    ambiguous = list(matcher.iter_ambiguous())
    for rename in renames:
        if staying := [node for node in rename.holders if matcher.matches.get_row(node.id) is None]:
            ambiguous.append((rename.record, [rename.node, *staying]))
    for record, nodes in ambiguous:
        record.skip_reason = f"it could be {' or '.join(node.label for node in nodes)}"
    return [
        f"{record.label} is skipped, because {record.skip_reason}. "
        "Rename or delete the wrong object in Infrahub, or match by key with --rebind-rows."
        for record, _ in ambiguous
    ]


def warn_about_renamed_peers(peers: Mapping[tuple[str, str], ObservedRecord]) -> list[str]:
    """Return a warning for each peer that the source refers to by a former name."""
    return [
        f"The source refers to {name!r}, which has been renamed to {node.label}. Update the name in the source."
        for (_, name), node in sorted(peers.items())
    ]


def warn_about_untracked_renames(
    created: Sequence[SourceRecord], dropped: Sequence[ObservedRecord], destination: DestinationSide
) -> list[str]:
    """Return one warning for each kind in which a new row has a value that only one dropped object has."""
    kinds = {record.kind for record in created} & {node.kind for node in dropped}
    nodes = [node for kind in kinds for node in destination.get_records(kind)]
    rows = [record for record in created if record.kind in kinds]
    uses = Counter(text for texts in (*map(_iter_texts, nodes), *map(_iter_texts, rows)) for text in texts)
    holders = {text: node for node in dropped for text in _iter_texts(node) if uses[text] == 2}
    warnings: dict[str, str] = {}
    for record in rows:
        for text in filter(holders.__contains__, _iter_texts(record)):
            warnings.setdefault(
                record.kind,
                f"{record.label} looks like a rename of {holders[text].label}, which has the same {text[1]}, "
                "but will be created. If it is, rename the object in Infrahub first, and set track_renames: true.",
            )
    return list(warnings.values())


def _iter_texts(record: SourceRecord | ObservedRecord) -> Iterator[tuple[str, str, str]]:
    """Yield the kind, name and value of each text attribute that is neither empty nor an identifier."""
    for name, value in record.values.items():
        if value and isinstance(value, str) and name not in (record.identity or ()):
            yield record.kind, name, value


def _find_suspicious(
    renames: Sequence[Rename], records: Sequence[SourceRecord], matcher: Matcher, previous: PreviousMatches
) -> Iterator[tuple[Rename, str]]:
    """Yield the renames of one kind that need confirmation, each with the reason."""
    takers = {node.id: row for row in records if row.is_comparable for node in matcher.find_by_identifiers(row)}
    tracked = sum(1 for row in records if previous.get_node_ids(row))
    for rename in renames:
        if taker := takers.get(rename.node.id):
            yield rename, f"{taker.label} takes its key"
        elif len(renames) >= MIN_MASS_RENAMES and 2 * len(renames) > tracked:
            yield rename, f"{len(renames):,} of {tracked:,} objects of this kind change their key"
            return


def _build_error(rename: Rename, reason: str) -> SuspiciousRenameError:
    return SuspiciousRenameError(
        f"{rename.node.label} would become {rename.record.label}, while {reason}.",
        checked=f"the rename of {rename.node.label}",
        expected="a row id that still stands for the same object",
        found=reason,
        next_action=_NEXT_ACTION,
    )
