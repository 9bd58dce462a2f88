"""Verification of the hash chain from the Kafka events topic, without the database (G8).

The relay delivers at least once, so an identical duplicate is accepted. A different event at a known position, a gap or
a broken link is reported.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from ledger.audit.model.errors import LedgerTamperedError
from ledger.audit.model.report import CHAIN_BREAK_MESSAGES
from ledger.core.errors import Finding
from ledger.events.catalog import StoredEvent
from ledger.events.chain import BreakKind, ChainVerifier, event_hash
from ledger.kafka.commit_message import Headers
from ledger.kafka.event_message import UnreadableEventMessageError, decode_event
from ledger.store.records import MessageLocation

MAX_BREAKS = 100
"""Number of breaks listed per binding. Further breaks are only counted."""

_HASH_SIZE = 32
_NEXT_ACTION = "stop the relay and verify its ledger; for a gap, also check the topic's retention"
_MESSAGES = {**CHAIN_BREAK_MESSAGES, "repetition": "The topic has two different events at position {position:,}."}


@dataclass(frozen=True, slots=True)
class TopicBreak:
    """A message that breaks the chain."""

    position: int
    kind: str
    expected: str
    found: str
    location: MessageLocation

    @property
    def finding(self) -> Finding:
        """The break as a finding."""
        return Finding(
            code=f"Topic{self.kind.capitalize()}",
            message=_MESSAGES[self.kind].format(position=self.position),
            checked=f"the {self.kind} of event {self.position}, message {self.location}",
            expected=self.expected,
            found=self.found,
            next_action=_NEXT_ACTION,
        )


@dataclass(slots=True)
class TopicChain:
    """The chain of one binding, as read from the topic."""

    verifier: ChainVerifier
    hashes: bytearray = field(default_factory=bytearray)
    hashes_after_gap: dict[int, bytes] = field(default_factory=dict)
    repeats: int = 0
    breaks: list[TopicBreak] = field(default_factory=list)
    total_breaks: int = 0

    def feed(self, event: StoredEvent, location: MessageLocation) -> None:
        """Check the binding's next event."""
        if event.position <= self.verifier.position:
            self._check_duplicate(event, location)
            return
        for chain_break in self.verifier.feed(event):
            self._add_break(
                TopicBreak(
                    chain_break.position, str(chain_break.kind), chain_break.expected, chain_break.found, location
                )
            )
        if len(self.hashes) == (event.position - 1) * _HASH_SIZE:
            self.hashes.extend(event.hash)
        else:
            self.hashes_after_gap[event.position] = event.hash

    def _check_duplicate(self, event: StoredEvent, location: MessageLocation) -> None:
        end = event.position * _HASH_SIZE
        known_hash = self.hashes_after_gap.get(event.position) or bytes(self.hashes[end - _HASH_SIZE : end])
        if not known_hash:
            self._add_break(
                TopicBreak(event.position, str(BreakKind.ORDER), "ascending positions", "a late event", location)
            )
        elif event.hash == known_hash and _hashes_to(event, known_hash):
            self.repeats += 1
        else:
            self._add_break(
                TopicBreak(
                    event.position, "repetition", known_hash.hex(), f"another event ({event.hash.hex()})", location
                )
            )

    def _add_break(self, topic_break: TopicBreak) -> None:
        self.total_breaks += 1
        if len(self.breaks) < MAX_BREAKS:
            self.breaks.append(topic_break)

    def to_dict(self) -> dict[str, Any]:
        """Return the result as a JSON object."""
        first = self.breaks[0] if self.breaks else None
        return {
            "url": self.verifier.url,
            "branch": self.verifier.branch,
            "holds": not self.breaks,
            "events": self.verifier.events,
            "repeats": self.repeats,
            "head_position": self.verifier.position,
            "head_hash": self.verifier.head.hex(),
            "breaks": self.total_breaks,
            "first_break_position": None if first is None else first.position,
            "first_break_kind": None if first is None else first.kind,
        }


def _hashes_to(event: StoredEvent, known_hash: bytes) -> bool:
    try:
        return event_hash(event) == known_hash
    except ValueError:
        return False  # A number is out of range for its field.


@dataclass(slots=True)
class TopicAudit:
    """Verifies the messages of a topic, which must arrive in order within each partition.

    Attributes:
        bindings: The chains, by URL and branch.
        unreadable: Findings for messages that are not valid events.
        messages: The number of messages read.
    """

    bindings: dict[tuple[str, str], TopicChain] = field(default_factory=dict)
    unreadable: list[Finding] = field(default_factory=list)
    total_unreadable: int = 0
    messages: int = 0

    def feed(self, location: MessageLocation, key: bytes | None, value: bytes | None, headers: Headers) -> None:
        """Check the next message."""
        self.messages += 1
        try:
            event = decode_event(key, value, headers)
        except UnreadableEventMessageError as exc:
            self.total_unreadable += 1
            if len(self.unreadable) < MAX_BREAKS:
                self.unreadable += [
                    finding.model_copy(update={"checked": f"message {location}: {finding.checked}"})
                    for finding in exc.findings
                ]
            return
        binding = (event.url, event.branch)
        if binding not in self.bindings:
            self.bindings[binding] = TopicChain(ChainVerifier(*binding))
        self.bindings[binding].feed(event, location)

    @property
    def is_intact(self) -> bool:
        """Whether all messages read so far are valid."""
        return not self.unreadable and not any(binding.breaks for binding in self.bindings.values())

    @property
    def findings(self) -> tuple[Finding, ...]:
        """All listed findings."""
        broken = [item.finding for binding in self.bindings.values() for item in binding.breaks]
        return (*self.unreadable, *broken)

    def require_intact(self) -> None:
        """Raise :class:`LedgerTamperedError` if there are findings."""
        if not self.is_intact:
            raise LedgerTamperedError(
                "The events topic failed verification.",
                checked="the events topic",
                findings=self.findings,
                next_action=_NEXT_ACTION,
            )
