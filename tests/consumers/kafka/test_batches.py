"""No batch keeps a consumer from the next one. A broker would not accept most of these, but its disk can have them."""

import struct

import pytest
from aiokafka.record import MemoryRecords
from aiokafka.record.default_records import DefaultRecordBatchBuilder
from aiokafka.record.util import calc_crc32c
from hypothesis import given
from hypothesis import strategies as st

from ledger.kafka.batches import screen_batches
from ledger.kafka.messages import MAX_BATCH_BYTES, MAX_BATCH_MESSAGES, UNREADABLE_HEADER

pytestmark = pytest.mark.rules("G10")

CODECS = {"none": 0, "gzip": 1, "snappy": 2, "lz4": 3, "zstd": 4}
VALUE = b"commit" * 50


def build_batch(offset: int, *values: bytes, codec: str = "none") -> bytearray:
    builder = DefaultRecordBatchBuilder(2, CODECS[codec], False, -1, -1, -1, 2**30)
    for number, value in enumerate(values):
        builder.append(number, 0, None, value, [("name", b"")])
    return bytearray(struct.pack(">q", offset) + builder.build()[8:])


def read(*batches: bytearray) -> dict[int, bytes | None]:
    """Return the value that a consumer gets at each offset, or None for a stand-in."""
    records, values = MemoryRecords(screen_batches(b"".join(batches))), {}
    while records.has_next():
        batch = records.next_batch()
        assert batch.validate_crc()
        for record in batch:
            values[record.offset] = None if UNREADABLE_HEADER in dict(record.headers) else record.value
    return values


@pytest.mark.parametrize("codec", CODECS)
def test_batch_is_read_unless_it_is_too_large_after_decompression(codec: str) -> None:
    bomb = build_batch(1, VALUE, bytes(MAX_BATCH_BYTES), codec=codec)
    assert read(build_batch(0, VALUE, codec=codec), bomb, build_batch(3, VALUE)) == {0: VALUE, 2: None, 3: VALUE}


def test_flood_of_messages_is_one_refusal() -> None:
    assert read(build_batch(0, *[b""] * (MAX_BATCH_MESSAGES + 1))) == {MAX_BATCH_MESSAGES: None}


def test_batch_that_the_broker_has_cut_off_is_left_for_the_next_fetch() -> None:
    assert read(build_batch(0, VALUE), build_batch(1, VALUE)[:-1]) == {0: VALUE}


def test_damage_to_any_checked_byte_skips_only_that_batch() -> None:
    for index in range(16, len(build_batch(5, b"a"))):
        batch = build_batch(5, b"a")
        batch[index] ^= 0x41
        assert read(batch, build_batch(6, VALUE)) == {5: None, 6: VALUE}


def test_length_that_points_far_behind_the_batch_does_not_crash_the_process() -> None:
    batch = build_batch(0, VALUE)
    batch[66:73] = b"\xfe\xff\xff\xff\xff\xff\x7f"  # The length of the first key becomes 2**48 - 1.
    struct.pack_into(">I", batch, 17, calc_crc32c(bytes(batch[21:])))
    assert read(batch, build_batch(1, VALUE)) == {0: None, 1: VALUE}


@given(st.sampled_from(list(CODECS)), st.data())
def test_nonsense_with_a_valid_checksum_does_not_hide_the_next_batch(codec: str, data: st.DataObject) -> None:
    batch = build_batch(0, VALUE, codec=codec)
    batch[data.draw(st.integers(21, len(batch) - 1))] = data.draw(st.integers(0, 255))
    struct.pack_into(">I", batch, 17, calc_crc32c(bytes(batch[21:])))
    assert read(batch, build_batch(1, VALUE))[1] == VALUE
