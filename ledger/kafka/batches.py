"""Protect the Kafka consumer from oversized or damaged batches of messages (G10).

Kafka stores messages in batches, which a publisher may compress. aiokafka decompresses a batch without a size limit, so
30 kB of zstd data can expand to a gigabyte. If aiokafka cannot read a batch, it does not report which batch failed, and
it fails on the same batch after a restart.

This module therefore reads each batch first, with size limits. An unreadable batch is replaced by one placeholder
message, which has the header ``UNREADABLE_HEADER`` and the batch's last offset. The consumer refuses the placeholder
like any other invalid message, and continues with the next batch.

The format is described at https://kafka.apache.org/documentation/#recordbatch.
"""

import hashlib
import struct
from collections.abc import Iterator
from typing import NamedTuple

import cramjam

from ledger.kafka.aiokafka_internals import BATCH_FORMAT, BoundsCheckedBatch, build_batch
from ledger.kafka.messages import MAX_BATCH_BYTES, MAX_BATCH_MESSAGES, UNREADABLE_HEADER

_MAX_BATCHES_PER_FETCH = 20
"""Limits the work for one partition's response. The consumer fetches the other batches again."""

_PREFIX = struct.Struct(">qi")  # The first offset, and the size of the rest. All formats start with these.
_HEADER = struct.Struct(">q8xb4xhi30xi")
_CODEC_MASK = 0b111
_SNAPPY = 2
_STREAM_CODECS = {1: cramjam.gzip, 3: cramjam.lz4, 4: cramjam.zstd}
_SNAPPY_JAVA_HEADER = b"\x82SNAPPY\0" + struct.pack(">ii", 1, 1)


class _Header(NamedTuple):
    first_offset: int
    format: int
    attributes: int
    last_offset_delta: int
    messages: int


def screen_batches(data: bytes) -> bytes:
    """Return the first batches of one partition's fetch response, with a placeholder for each that cannot be read."""
    screened: list[bytes] = []
    start = 0
    while start + _PREFIX.size <= len(data) and len(screened) < _MAX_BATCHES_PER_FETCH:
        _, size = _PREFIX.unpack_from(data, start)
        end = start + _PREFIX.size + size
        if size <= 0 or end > len(data):  # A broker may cut off any batch but the first.
            break
        batch = data[start:end]
        screened.append(batch if _is_readable(batch) else _build_placeholder(batch))
        start = end
    return b"".join(screened)


def _parse_header(batch: bytes) -> _Header | None:
    if len(batch) < _HEADER.size:
        return None
    header = _Header(*_HEADER.unpack_from(batch))
    return header if header.format == BATCH_FORMAT else None


def _is_readable(batch: bytes) -> bool:
    header = _parse_header(batch)
    if header is None or header.messages > MAX_BATCH_MESSAGES:
        return False
    offsets = range(header.first_offset, header.first_offset + header.last_offset_delta + 1)
    records = BoundsCheckedBatch(batch)  # The compiled parser gets only the bytes that this one has accepted.
    try:
        if not records.validate_crc():
            return False
        if _measure(header.attributes & _CODEC_MASK, batch[_HEADER.size :]) > MAX_BATCH_BYTES:
            return False
        return all(record.offset in offsets for record in records)
    except MemoryError:
        raise  # Within these limits, that is not the batch's fault.
    except Exception:  # noqa: BLE001 - each codec and the parser have their own errors
        return False


def _measure(codec: int, content: bytes) -> int:
    """Return the size after decompression. A stream that exceeds the limit raises an error instead."""
    if codec == 0:
        return len(content)
    if codec == _SNAPPY:
        return sum(cramjam.snappy.decompress_raw_len(block) for block in _iter_snappy_blocks(content))
    return int(_STREAM_CODECS[codec].decompress_into(content, bytearray(MAX_BATCH_BYTES)))


def _iter_snappy_blocks(content: bytes) -> Iterator[bytes]:
    """Yield the snappy blocks. librdkafka writes one block, and Java writes a series of length-prefixed blocks."""
    if not content.startswith(_SNAPPY_JAVA_HEADER):
        yield content
        return
    start = len(_SNAPPY_JAVA_HEADER)
    while start < len(content):
        (size,) = struct.unpack_from(">I", content, start)
        start += 4
        if start + size > len(content):
            raise ValueError("a block is cut off")
        yield content[start : start + size]
        start += size


def _build_placeholder(batch: bytes) -> bytes:
    offset, _ = _PREFIX.unpack_from(batch)
    if header := _parse_header(batch):
        # These two agree unless one is damaged. The smaller one cannot skip the next batch.
        offset += max(0, min(header.last_offset_delta, header.messages - 1))
    placeholder = build_batch(hashlib.sha256(batch).digest(), headers=[(UNREADABLE_HEADER, b"")])
    struct.pack_into(">q", placeholder, 0, offset)  # The checksum does not cover it.
    return bytes(placeholder)
