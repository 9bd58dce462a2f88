"""Read the change feed.

Count its operations:          python examples/change_feed.py localhost:9092 ledger-changes
Print a copy of one branch:    python examples/change_feed.py localhost:9092 ledger-changes URL BRANCH
"""

import asyncio
import json
import sys
from collections import Counter, defaultdict
from collections.abc import AsyncIterator
from dataclasses import asdict, dataclass, field
from typing import Any

from aiokafka import AIOKafkaConsumer


@dataclass
class Node:
    """The written fields of an object.

    A link is the node id of its peer or None, or a list of ids. A peer that the ledger does not know has no id, and
    stays as it is in the message.
    """

    kind: str
    values: dict[str, Any] = field(default_factory=dict)
    links: dict[str, Any] = field(default_factory=dict)

    def list_peers(self, name: str) -> list[Any]:
        """Return the peers of a link of either cardinality."""
        peers = self.links.get(name) or []
        return peers if isinstance(peers, list) else [peers]


class Copy:
    """What the ledger has written to one branch. ``nodes`` is by node id."""

    def __init__(self, url: str, branch: str) -> None:
        self.nodes: dict[str, Node] = {}
        self._destination = (url, branch)
        self._seen_ids: set[str] = set()
        self._parts: dict[tuple[str, str], dict[int, str]] = defaultdict(dict)
        self._referrers: dict[str, set[str]] = defaultdict(set)  # The nodes that have ever linked to each node.

    def apply(self, message: dict[str, Any]) -> None:
        """Take account of the next message about an operation."""
        is_relevant = (message["url"], message["branch"]) == self._destination and message["outcome"] == "applied"
        if not is_relevant or message["id"] in self._seen_ids:
            return
        self._seen_ids.add(message["id"])

        if part := message["part"]:
            key = (message["subject"], part["sha256"])
            self._parts[key][part["number"]] = part["text"]
            if len(self._parts[key]) < part["count"]:
                return
            texts = self._parts.pop(key)
            message = message | json.loads("".join(texts[number] for number in sorted(texts)))

        for change in [message, *message["cascade"]]:
            if change["action"] == "delete":
                self._delete(change["node_id"])
            elif change["action"] != "unlink":  # The delete of the peer removes that link.
                self._write(change)

    def _delete(self, node_id: str) -> None:
        self.nodes.pop(node_id, None)
        for referrer_id in self._referrers.pop(node_id, ()):
            if referrer := self.nodes.get(referrer_id):
                for name in referrer.links:
                    self._set_peer(referrer_id, name, node_id, is_linked=False)

    def _write(self, change: dict[str, Any]) -> None:
        node_id = change["node_id"]
        node = self.nodes.setdefault(node_id, Node(change["kind"]))
        for name, value in (change["after"] or {}).items():
            if name not in change["peer_ids"]:
                node.values[name] = value
                continue
            peer_ids = change["peer_ids"][name]
            if isinstance(value, list):
                node.links[name] = [peer_id or peer for peer_id, peer in zip(peer_ids, value, strict=True)]
            else:
                node.links[name] = value and (peer_ids[0] or value)

            known_ids = set(filter(None, peer_ids))
            for peer_id in known_ids:
                self._referrers[peer_id].add(node_id)
            # Messages of version 0.6.0 have no reverse fields.
            if reverse_fields := change.get("reverse_fields", {}).get(name):
                self._update_other_ends(node_id, known_ids, reverse_fields)

    def _update_other_ends(self, node_id: str, peer_ids: set[str], reverse_fields: dict[str, str]) -> None:
        for other_id in peer_ids | self._referrers[node_id]:
            other = self.nodes.get(other_id)
            if other and reverse_fields.get(other.kind) in other.links:
                self._set_peer(other_id, reverse_fields[other.kind], node_id, is_linked=other_id in peer_ids)

    def _set_peer(self, node_id: str, name: str, peer_id: str, *, is_linked: bool) -> None:
        node = self.nodes[node_id]
        peers = [peer for peer in node.list_peers(name) if peer != peer_id]
        if is_linked:
            peers.append(peer_id)
            self._referrers[peer_id].add(node_id)
        if isinstance(node.links[name], list):
            node.links[name] = peers
        else:
            node.links[name] = peers[-1] if peers else None


async def read_operations(brokers: str, topic: str) -> AsyncIterator[dict[str, Any]]:
    """Yield the messages about operations, from the start of the topic to its present end."""
    # Subscribing to a missing topic could create it with the brokers' defaults.
    async with AIOKafkaConsumer(bootstrap_servers=brokers) as consumer:
        if topic not in await consumer.topics():
            sys.exit(f"Topic {topic} does not exist. Create it with `apply-ledger kafka init`.")

    async with AIOKafkaConsumer(topic, bootstrap_servers=brokers, auto_offset_reset="earliest") as consumer:
        end_offsets = await consumer.end_offsets(list(consumer.assignment()))
        for partition, end in end_offsets.items():
            while await consumer.position(partition) < end:
                record = await consumer.getone(partition)
                if dict(record.headers).get("ce_type") == b"apply-ledger.operation.v1":
                    yield json.loads(record.value)


async def count_outcomes(brokers: str, topic: str) -> None:
    """Print how many operations are applied, failed and in doubt."""
    latest: dict[tuple[str, str], dict[str, Any]] = {}
    async for message in read_operations(brokers, topic):
        # A duplicate, a retry, a check and a merge all have the subject of the operation's first message.
        key = (message["url"], message["subject"])
        if key not in latest or message["revision"] >= latest[key]["revision"]:
            latest[key] = message

    counts = Counter(message["outcome"] for message in latest.values())
    print(f"{counts['applied']} applied, {counts['failed']} failed, {counts['unknown']} in doubt")


async def print_copy(brokers: str, topic: str, url: str, branch: str) -> None:
    """Print the objects of one branch as JSON, by node id."""
    copy = Copy(url, branch)
    async for message in read_operations(brokers, topic):
        copy.apply(message)
    print(json.dumps({node_id: asdict(node) for node_id, node in copy.nodes.items()}, indent=2))


if __name__ == "__main__":
    brokers, topic, *destination = sys.argv[1:]
    asyncio.run(print_copy(brokers, topic, *destination) if destination else count_outcomes(brokers, topic))
