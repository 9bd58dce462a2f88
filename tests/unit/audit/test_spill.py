"""Grouping of records by object, in memory and on disk."""

from __future__ import annotations

import errno
import hashlib
import os
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ledger.audit.history.spill import ObjectSpill

_KEYS = st.integers(0, 40).map(lambda number: hashlib.sha256(str(number).encode()).digest())

_SPILL_64_MB = """
import os, resource
from ledger.audit.history.spill import ObjectSpill

resource.setrlimit(resource.RLIMIT_NOFILE, (32, 32))
open_files = len(os.listdir("/dev/fd"))
with ObjectSpill() as spill:
    for position in range(1024):
        spill.put(bytes([position % 256]) * 32, position, bytes(65536))
    assert len(os.listdir("/dev/fd")) > open_files, "nothing was spilled"
    assert os.listdir(os.environ["TMPDIR"]) == []
    assert [len(list(records)) for _, records in spill.iter_objects()] == [4] * 256
assert len(os.listdir("/dev/fd")) == open_files
"""


@settings(deadline=None)
@given(st.lists(st.tuples(_KEYS, st.binary(max_size=200)), max_size=120))
def test_records_are_grouped_by_key_in_insertion_order(records: list[tuple[bytes, bytes]]) -> None:
    with ObjectSpill() as spill:
        for position, (key, record) in enumerate(records):
            spill.put(key, position, record)
        groups = [(key, list(group)) for key, group in spill.iter_objects()]
    assert [key for key, _ in groups] == sorted({key for key, _ in records})
    for key, group in groups:
        assert group == [(position, record) for position, (other, record) in enumerate(records) if other == key]


def test_spilling_needs_few_descriptors_and_leaves_no_files(tmp_path: Path) -> None:
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    result = subprocess.run([sys.executable, "-c", _SPILL_64_MB], env=environment, capture_output=True, check=False)
    assert result.returncode == 0, result.stderr.decode()


def test_full_disk_raises_os_error() -> None:
    spill = ObjectSpill()
    spill._db.execute("pragma max_page_count = 4")
    with pytest.raises(OSError, match="full") as raised, spill:
        spill.put(bytes(32), 1, bytes(100_000))
    assert raised.value.errno == errno.ENOSPC
