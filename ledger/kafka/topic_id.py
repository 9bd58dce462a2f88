"""Lookup of a topic's id, which changes when the topic is deleted and created again.

aiokafka identifies topics only by name, so this module defines version 10 of the Metadata request (KIP-516).
"""

from __future__ import annotations

from typing import Any

from aiokafka.errors import NodeNotReadyError, for_code
from aiokafka.protocol.api import Request, RequestStruct, Response
from aiokafka.protocol.types import Boolean, CompactArray, CompactString, Int16, Int32, Int64, Schema, TaggedFields

_METADATA_API = 3
_TEXT = CompactString("utf-8")
_UUID = Schema(("high", Int64), ("low", Int64))
_TAGS = ("tags", TaggedFields)


class _MetadataResponse(Response):  # type: ignore[misc]  # aiokafka has no types
    API_KEY = _METADATA_API
    API_VERSION = 10
    # The request names one topic, so decoding can stop after that topic's id.
    SCHEMA = Schema(
        ("throttle_time_ms", Int32),
        ("brokers", CompactArray(("node_id", Int32), ("host", _TEXT), ("port", Int32), ("rack", _TEXT), _TAGS)),
        ("cluster_id", _TEXT),
        ("controller_id", Int32),
        ("topics", CompactArray(("error_code", Int16), ("name", _TEXT), ("topic_id", _UUID))),
    )


class _MetadataRequest(RequestStruct):  # type: ignore[misc]
    API_KEY = _METADATA_API
    API_VERSION = 10
    FLEXIBLE_VERSION = True
    RESPONSE_TYPE = _MetadataResponse
    SCHEMA = Schema(
        ("topics", CompactArray(("topic_id", _UUID), ("name", _TEXT), _TAGS)),
        ("allow_auto_topic_creation", Boolean),
        ("include_cluster_authorized_operations", Boolean),
        ("include_topic_authorized_operations", Boolean),
        _TAGS,
    )


class _TopicIdRequest(Request[_MetadataRequest]):  # type: ignore[misc]
    API_KEY = _METADATA_API

    def __init__(self, topic: str) -> None:
        self._topic = topic

    def build(self, request_struct_class: type[_MetadataRequest]) -> _MetadataRequest:
        return request_struct_class([((0, 0), self._topic, {})], False, False, False, {})


async def fetch_topic_id(client: Any, topic: str) -> str:
    """Return the topic's id in hexadecimal, or "" if the broker has no topic ids (before Kafka 2.8).

    Args:
        client: A connected ``AIOKafkaClient``.
        topic: The topic's name.

    Raises:
        UnknownTopicOrPartitionError: The topic does not exist.
        KafkaError: The request failed.
    """
    node = client.get_random_node()
    if node is None:
        raise NodeNotReadyError("no broker is known")
    try:
        response = await client.send(node, _TopicIdRequest(topic))
    except NotImplementedError:
        return ""
    ((error_code, _, topic_id),) = response.topics
    if error_code:
        raise for_code(error_code)(topic)
    return bytes(_UUID.encode(topic_id)).hex() if any(topic_id) else ""
