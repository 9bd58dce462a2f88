"""Streaming Merkle trees (RFC 6962, section 2.1).

A tree is stored as its frontier: the roots of its complete subtrees, about twenty hashes for a million leaves.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence

EMPTY_ROOT = hashlib.sha256(b"").digest()


def hash_leaf(data: bytes) -> bytes:
    """Hash a leaf. The prefix distinguishes leaves from inner nodes."""
    return hashlib.sha256(b"\x00" + data).digest()


def hash_node(left: bytes, right: bytes) -> bytes:
    """Hash an inner node."""
    return hashlib.sha256(b"\x01" + left + right).digest()


class Frontier:
    """An append-only Merkle tree.

    Args:
        size: The number of existing leaves.
        roots: The roots of the complete subtrees from left to right, one per set bit of ``size``.

    Raises:
        ValueError: ``roots`` does not fit ``size``.
    """

    __slots__ = ("_roots", "size")

    def __init__(self, size: int = 0, roots: Sequence[bytes] = ()) -> None:
        if size < 0 or len(roots) != size.bit_count() or any(len(root) != 32 for root in roots):
            raise ValueError(f"{len(roots)} roots do not form a tree of {size} leaves")
        self.size = size
        self._roots = list(roots)

    @property
    def roots(self) -> tuple[bytes, ...]:
        """The roots of the complete subtrees, from left to right."""
        return tuple(self._roots)

    def append(self, data: bytes) -> None:
        """Add a leaf."""
        root = hash_leaf(data)
        size = self.size
        while size & 1:
            root = hash_node(self._roots.pop(), root)
            size >>= 1
        self._roots.append(root)
        self.size += 1

    def extend(self, leaves: Iterable[bytes]) -> None:
        """Add several leaves."""
        for leaf in leaves:
            self.append(leaf)

    def root(self) -> bytes:
        """Return the root hash."""
        if not self._roots:
            return EMPTY_ROOT
        *others, root = self._roots
        for left in reversed(others):
            root = hash_node(left, root)
        return root


class InclusionProof:
    """Computes the audit path of one leaf in a single pass over all leaves.

    The path consists of the roots of sibling subtrees, whose leaf ranges follow from ``index`` and ``size``.

    Args:
        index: The zero-based index of the leaf.
        size: The number of leaves in the tree.

    Raises:
        ValueError: ``index`` is out of range.
    """

    def __init__(self, index: int, size: int) -> None:
        if not 0 <= index < size:
            raise ValueError(f"a tree of {size} leaves has no leaf {index}")
        self._ranges = list(_iter_sibling_ranges(index, 0, size))
        self._roots: dict[tuple[int, int], bytes] = {}
        self._remaining = iter(sorted(self._ranges))
        self._current = next(self._remaining, None)
        self._tree = Frontier()
        self._next = 0

    def feed(self, data: bytes) -> None:
        """Process the next leaf."""
        leaf_range = self._current
        if leaf_range is not None and leaf_range[0] <= self._next:
            self._tree.append(data)
            if self._next + 1 == leaf_range[1]:
                self._roots[leaf_range] = self._tree.root()
                self._tree = Frontier()
                self._current = next(self._remaining, None)
        self._next += 1

    @property
    def path(self) -> list[bytes]:
        """The audit path, from the leaf up.

        Raises:
            ValueError: Some leaves have not been processed yet.
        """
        if len(self._roots) != len(self._ranges):
            raise ValueError(f"only {self._next} leaves were seen")
        return [self._roots[leaf_range] for leaf_range in self._ranges]


def compute_root(leaf: bytes, index: int, size: int, path: Iterable[bytes]) -> bytes | None:
    """Compute the root from a leaf and its audit path (RFC 9162), or return None if the path has the wrong length."""
    if not 0 <= index < size:
        return None
    node, last, root = index, size - 1, hash_leaf(leaf)
    for sibling in path:
        if last == 0:
            return None
        if node & 1 or node == last:
            root = hash_node(sibling, root)
            while not node & 1 and node:
                node, last = node >> 1, last >> 1
        else:
            root = hash_node(root, sibling)
        node, last = node >> 1, last >> 1
    return root if last == 0 else None


def _iter_sibling_ranges(index: int, start: int, end: int) -> Iterator[tuple[int, int]]:
    """Yield the leaf range ``[start, end)`` of each sibling subtree, nearest first."""
    if end - start == 1:
        return
    half = 1 << ((end - start - 1).bit_length() - 1)
    middle = start + half
    if start + index < middle:
        yield from _iter_sibling_ranges(index, start, middle)
        yield (middle, end)
    else:
        yield from _iter_sibling_ranges(index - half, middle, end)
        yield (start, middle)
