"""Keep all uses of aiokafka's private attributes and undocumented modules in one place.

Each use explains why the public API is not enough. These internals can change in any release of aiokafka, so
``pyproject.toml`` allows only one minor version. Before allowing a newer version, compare this module with the new
release and run ``tests/consumers/kafka``.
"""

# ruff: noqa: SLF001 - this module exists to contain the private accesses

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from aiokafka import AIOKafkaClient, AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.conn import AIOKafkaConnection
from aiokafka.errors import KafkaError, NodeNotReadyError, for_code
from aiokafka.protocol.api import Request, RequestStruct, Response
from aiokafka.protocol.commit import OffsetFetchRequest
from aiokafka.protocol.fetch import FetchRequest
from aiokafka.protocol.metadata import MetadataRequest
from aiokafka.protocol.types import Boolean, CompactArray, CompactString, Int16, Int32, Int64, Schema
from aiokafka.record.default_records import DefaultRecordBatchBuilder, _DefaultRecordBatchPy
from aiokafka.record.util import decode_varint_py

BATCH_FORMAT = 2  # Older formats have no headers, so they cannot carry a commit.

_GROUP_COORDINATOR = 0


# Consumers and producers


def get_client(owner: AIOKafkaConsumer | AIOKafkaAdminClient) -> AIOKafkaClient:
    """Return the client that holds the connections. Only a producer exposes its client publicly."""
    return owner._client


def forbid_topic_creation(client: AIOKafkaClient) -> None:
    """Keep a client's metadata requests from creating a missing topic with the brokers' defaults.

    aiokafka has no option for this. Checking for the topic first is not enough, because the client repeats the request
    in the background, and would bring back a topic that an operator has just deleted.
    """
    get_connection = client._get_conn

    def send(connection: AIOKafkaConnection, request: object, **options: Any) -> Any:
        if isinstance(request, MetadataRequest):
            request._allow_auto_topic_creation = False
        return AIOKafkaConnection.send(connection, request, **options)

    async def get_restricted_connection(node_id: int, **options: Any) -> AIOKafkaConnection | None:
        connection = await get_connection(node_id, **options)
        if connection is not None:
            connection.send = partial(send, connection)
        return connection

    client._get_conn = get_restricted_connection


async def fetch_partitions(consumer: AIOKafkaConsumer, topic: str) -> set[TopicPartition]:
    """Return the partitions of a topic.

    Only a producer has a public method that waits for them, and a producer needs the permission to write.
    """
    return {TopicPartition(topic, number) for number in await consumer._client._wait_on_metadata(topic)}


async def fetch_committed_offsets(client: AIOKafkaClient, group: str) -> dict[TopicPartition, tuple[int, str]]:
    """Return each offset that a group has committed, and its metadata. Waits until the group's coordinator is ready.

    aiokafka's own methods ignore an error that concerns the whole group. While a coordinator is starting, they report
    that the group has no offsets.
    """
    while True:
        try:
            return await _request_committed_offsets(client, group)
        except KafkaError as error:
            if not error.retriable:
                raise
        await asyncio.sleep(client._retry_backoff)


async def _request_committed_offsets(client: AIOKafkaClient, group: str) -> dict[TopicPartition, tuple[int, str]]:
    coordinator = await client.coordinator_lookup(_GROUP_COORDINATOR, group)
    response = await client.send(coordinator, OffsetFetchRequest(group, partitions=None))
    if response.error_code:
        raise for_code(response.error_code)(group)
    offsets = {}
    for topic, partitions in response.topics:
        for number, offset, metadata, error_code in partitions:
            if error_code:
                raise for_code(error_code)(topic)
            if offset >= 0:  # -1 means that there is none.
                offsets[TopicPartition(topic, number)] = (offset, metadata or "")
    return offsets


def screen_fetches(consumer: AIOKafkaConsumer, screen: Callable[[bytes], bytes]) -> None:
    """Pass the raw record batches of each fetched partition through ``screen``, which runs in a thread.

    aiokafka has no public hook between receiving a batch and decompressing it.
    """
    send = consumer._client.send

    async def send_and_screen(node_id: int, request: object, **options: Any) -> Any:
        response = await send(node_id, request, **options)
        if isinstance(request, FetchRequest):
            for _, partitions in response.topics:
                for index, (*fields, batches) in enumerate(partitions):
                    if batches:
                        partitions[index] = (*fields, await asyncio.to_thread(screen, batches))
        return response

    consumer._client.send = send_and_screen


async def cancel_producer_tasks(producer: AIOKafkaProducer) -> None:
    """Cancel the background tasks that remain after ``stop()`` has timed out. No public method cancels them."""
    leftovers = _find_tasks_of(producer._sender) + _find_tasks_of(producer._message_accumulator)
    for task in leftovers:
        task.cancel()
    await asyncio.gather(*leftovers, return_exceptions=True)


def _find_tasks_of(owner: object) -> list[asyncio.Task[Any]]:
    """Return the tasks that are running a method of ``owner``."""
    tasks = []
    for task in asyncio.all_tasks():
        frame = getattr(task.get_coro(), "cr_frame", None)
        if frame is not None and frame.f_locals.get("self") is owner:
            tasks.append(task)
    return tasks


# Record batches


class BoundsCheckedBatch(_DefaultRecordBatchPy):  # type: ignore[misc]  # aiokafka has no types
    """A parser for untrusted record batches, in pure Python.

    By default, even aiokafka's Python parser uses a compiled integer decoder, which can read past the end of a batch.
    """

    def _read_msg(self, *_: Any) -> Any:
        return super()._read_msg(decode_varint_py)


def build_batch(value: bytes, headers: list[tuple[str, bytes]]) -> bytearray:
    """Encode an uncompressed batch with one message at offset 0. The public batch builder does not expose its bytes."""
    builder = DefaultRecordBatchBuilder(
        magic=BATCH_FORMAT,
        compression_type=0,
        is_transactional=False,
        producer_id=-1,
        producer_epoch=-1,
        base_sequence=-1,
        batch_size=1024,
    )
    builder.append(0, timestamp=0, key=None, value=value, headers=headers)
    return bytearray(builder.build())


# Topic ids


async def fetch_topic_id(client: AIOKafkaClient, topic: str) -> str:
    """Return a topic's id in hexadecimal. It changes when the topic is deleted and created again.

    Returns "" if the broker has no topic ids, which came with Kafka 2.8.

    Raises:
        UnknownTopicOrPartitionError: The topic does not exist.
        KafkaError: The request failed.
    """
    node = await _find_reachable_broker(client)
    try:
        response = await client.send(node, _TopicIdRequest(topic))
    except NotImplementedError:  # The broker does not support this version of the request.
        return ""
    error_code, _, topic_id = response.topics[0]
    if error_code:
        raise for_code(error_code)(topic)
    if not any(topic_id):  # An id of all zeros means that there is none.
        return ""
    return bytes(_UUID.encode(topic_id)).hex()


async def _find_reachable_broker(client: AIOKafkaClient) -> int:
    # A cluster still lists a broker for some seconds after it has failed.
    for broker in client.cluster.brokers():
        if await client.ready(broker.nodeId):
            return int(broker.nodeId)
    raise NodeNotReadyError("no broker is reachable")


# aiokafka identifies topics only by name. The rest of this module defines version 10 of the Metadata request, which
# returns their ids (KIP-516).

_METADATA_API = 3
_TEXT = CompactString("utf-8")
_UUID = Schema(("high", Int64), ("low", Int64))
_BROKER = Schema(("node_id", Int32), ("host", _TEXT), ("port", Int32), ("rack", _TEXT), tagged_fields=())


class _MetadataResponse(Response):  # type: ignore[misc]  # aiokafka has no types
    API_KEY = _METADATA_API
    API_VERSION = 10
    # The request names one topic, so decoding can stop after that topic's id.
    SCHEMA = Schema(
        ("throttle_time_ms", Int32),
        ("brokers", CompactArray(_BROKER)),
        ("cluster_id", _TEXT),
        ("controller_id", Int32),
        ("topics", CompactArray(("error_code", Int16), ("name", _TEXT), ("topic_id", _UUID))),
    )


class _MetadataRequest(RequestStruct):  # type: ignore[misc]
    API_KEY = _METADATA_API
    API_VERSION = 10
    RESPONSE_TYPE = _MetadataResponse
    SCHEMA = Schema(
        ("topics", CompactArray(("topic_id", _UUID), ("name", _TEXT), tagged_fields=())),
        ("allow_auto_topic_creation", Boolean),
        ("include_cluster_authorized_operations", Boolean),
        ("include_topic_authorized_operations", Boolean),
        tagged_fields=(),
    )


class _TopicIdRequest(Request[_MetadataRequest]):  # type: ignore[misc]
    API_KEY = _METADATA_API

    def __init__(self, topic: str) -> None:
        self._topic = topic

    def build(self, request_struct_class: type[_MetadataRequest]) -> _MetadataRequest:
        # The values follow _MetadataRequest.SCHEMA. A zero id asks for the topic by name.
        return request_struct_class([((0, 0), self._topic)], False, False, False)
