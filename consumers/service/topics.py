"""Creation and checks of the two Kafka topics.

An acknowledged commit must survive the loss of a broker and remain until an intake has read it. The event topic is
never expired or compacted, because its hash chains can only be verified from the first event.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, ClassVar, Literal

from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from pydantic import BaseModel, ConfigDict, Field

from consumers.intake.errors import BrokerUnavailableError
from ledger.core.errors import ApplyLedgerError, ErrorGroup, Finding
from ledger.core.exit_codes import ExitCode
from ledger.events.catalog import MAX_BODY_BYTES
from ledger.kafka.broker import BrokerSecurity, capture_client_log, describe_client_error
from ledger.kafka.commit_message import MAX_MESSAGE_BYTES
from ledger.kafka.producer import CLIENT_ERRORS

_OVERHEAD_BYTES = 32 * 1024
"""Bytes reserved for the key, headers and batch framing."""
_DAY_MS = 24 * 3600 * 1000
_TOPIC_EXISTS = 36
_RECOMMENDED_BROKERS = 3
_OFFSET_RETENTION = "offsets.retention.minutes"
_POLL_INTERVAL = 0.05


class TopicNotCreatedError(ApplyLedgerError):
    """The brokers refused to create a topic."""


class TopicMismatchError(ErrorGroup):
    """An existing Kafka topic does not have the required settings."""

    exit_code: ClassVar[ExitCode] = ExitCode.ERROR


class TopicSettings(BaseModel):
    """The names and layout of the topics.

    Attributes:
        brokers: Comma-separated ``host:port`` pairs.
        security: TLS and SASL settings.
        client_id: The client name in the brokers' logs.
        commits_topic: The topic of plan commits.
        events_topic: The topic of ledger events.
        partitions: Partitions of a new topic. All messages of one destination share a partition.
        replication: The replication factor. Defaults to 3, or to the number of brokers if that is lower.
        commit_retention_days: How long commits stay on their topic.
        call_within: Timeout of one request, in seconds.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    brokers: str = Field(min_length=1)
    security: BrokerSecurity = BrokerSecurity()
    client_id: str = "apply-ledger-admin"
    commits_topic: str
    events_topic: str
    partitions: int = Field(default=6, ge=1)
    replication: int | None = Field(default=None, ge=1)
    commit_retention_days: int = Field(default=30, ge=1)
    call_within: float = Field(default=15.0, gt=0)


class Verdict(StrEnum):
    """The result of a check. ``WEAK`` means that the setting works but gives a weaker guarantee."""

    HOLDS = "holds"
    WEAK = "weak"
    FAILS = "fails"


@dataclass(frozen=True, slots=True)
class BrokerCheck:
    """One checked setting of the brokers or of a topic."""

    checked: str
    verdict: Verdict
    expected: str
    found: str
    next_action: str

    @property
    def finding(self) -> Finding:
        """The failed check as a finding."""
        return Finding(
            code="TopicSettingDiffers",
            message=f"The setting {self.checked} is {self.found}; expected {self.expected}.",
            checked=self.checked,
            expected=self.expected,
            found=self.found,
            next_action=self.next_action,
        )


@dataclass(frozen=True, slots=True)
class TopicState:
    """A topic's layout and settings after :func:`create_topics`."""

    name: str
    state: Literal["created", "exists"]
    partitions: int
    replication: int
    settings: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class _TopicSpec:
    name: str
    partitions: int
    replication: int
    exact: Mapping[str, str]
    at_least: Mapping[str, int]

    @property
    def settings(self) -> dict[str, str]:
        return {**self.exact, **{key: str(value) for key, value in self.at_least.items()}}


async def create_topics(settings: TopicSettings) -> list[TopicState]:
    """Create missing topics and check existing ones without changing them.

    Raises:
        BrokerUnavailableError: No broker responded.
        TopicNotCreatedError: The brokers refused to create a topic.
        TopicMismatchError: An existing topic does not have the required settings.
    """
    async with _open_admin(settings) as admin:
        specs = _build_specs(settings, await _count_brokers(admin, settings))
        created = [topic.name for topic in specs if await _create(admin, settings, topic)]
        failures: list[BrokerCheck] = []
        states = []
        for topic in specs:
            partitions, replication, config = await _describe(admin, settings, topic)
            failures += [
                check
                for check in _check_topic(topic, partitions, replication, config)
                if check.verdict is Verdict.FAILS
            ]
            state: Literal["created", "exists"] = "created" if topic.name in created else "exists"
            states.append(
                TopicState(topic.name, state, partitions, replication, {key: config[key] for key in topic.settings})
            )
    if failures:
        raise TopicMismatchError(
            "The existing Kafka topics do not have the required settings.",
            checked="the existing topics",
            findings=[check.finding for check in failures],
            next_action="change these settings with kafka-configs, then try again",
        )
    return states


async def check_topics(settings: TopicSettings) -> list[BrokerCheck]:
    """Check the broker and topic settings that the guarantees depend on.

    Raises:
        BrokerUnavailableError: No broker responded.
    """
    async with _open_admin(settings) as admin:
        count = await _count_brokers(admin, settings)
        checks = [_check_broker_count(count), await _check_offset_retention(admin, settings)]
        names = set(await _call_with_timeout(settings, admin.list_topics()))
        for topic in _build_specs(settings, count):
            if topic.name in names:
                checks += _check_topic(topic, *await _describe(admin, settings, topic))
            else:
                checks.append(
                    BrokerCheck(
                        f"the topic {topic.name}", Verdict.FAILS, "an existing topic", "none", "apply-ledger kafka init"
                    )
                )
    return checks


def _build_specs(settings: TopicSettings, brokers: int) -> Sequence[_TopicSpec]:
    replicas = settings.replication or min(_RECOMMENDED_BROKERS, brokers)
    durable = {"min.insync.replicas": max(1, replicas - 1)}
    exact = {"cleanup.policy": "delete", "unclean.leader.election.enable": "false"}
    return (
        _TopicSpec(
            settings.commits_topic,
            settings.partitions,
            replicas,
            exact,
            durable
            | {
                "retention.ms": settings.commit_retention_days * _DAY_MS,
                "retention.bytes": -1,
                "max.message.bytes": MAX_MESSAGE_BYTES + _OVERHEAD_BYTES,
            },
        ),
        _TopicSpec(
            settings.events_topic,
            settings.partitions,
            replicas,
            exact,
            durable
            | {"retention.ms": -1, "retention.bytes": -1, "max.message.bytes": MAX_BODY_BYTES + _OVERHEAD_BYTES},
        ),
    )


def _check_topic(topic: _TopicSpec, partitions: int, replication: int, config: Mapping[str, str]) -> list[BrokerCheck]:
    def check(setting: str, passed: bool, expected: str, actual: str, remedy: str) -> BrokerCheck:
        verdict = Verdict.HOLDS if passed else Verdict.FAILS
        return BrokerCheck(f"{setting} of topic {topic.name}", verdict, expected, actual, remedy)

    checks = [
        # Any number works, because a destination's key always maps to one partition.
        check("partitions", partitions >= 1, "at least 1", str(partitions), "apply-ledger kafka init"),
        check(
            "replication",
            replication >= topic.replication,
            f"at least {topic.replication}",
            str(replication),
            "add replicas with kafka-reassign-partitions",
        ),
    ]
    for key, value in topic.exact.items():
        checks.append(
            check(
                key,
                config.get(key) == value,
                value,
                config.get(key, "unknown"),
                _format_alter_command(topic, key, value),
            )
        )
    for key, minimum in topic.at_least.items():
        checks.append(
            check(
                key,
                _is_at_least(config.get(key, ""), minimum),
                "no limit" if minimum == -1 else f"at least {minimum}",
                config.get(key, "unknown"),
                _format_alter_command(topic, key, str(minimum)),
            )
        )
    return checks


def _format_alter_command(topic: _TopicSpec, key: str, value: str) -> str:
    return f"kafka-configs --alter --entity-type topics --entity-name {topic.name} --add-config {key}={value}"


def _is_at_least(value: str, minimum: int) -> bool:
    """Compare a setting with a minimum, where -1 means unlimited."""
    try:
        number = int(value)
    except ValueError:
        return False
    return number == -1 or (minimum != -1 and number >= minimum)


def _check_broker_count(count: int) -> BrokerCheck:
    enough = count >= _RECOMMENDED_BROKERS
    return BrokerCheck(
        "the number of brokers",
        Verdict.HOLDS if enough else Verdict.WEAK,
        f"at least {_RECOMMENDED_BROKERS}, to tolerate the loss of one",
        str(count),
        "nothing" if enough else "run three brokers if commits must survive a disk failure",
    )


async def _check_offset_retention(admin: Any, settings: TopicSettings) -> BrokerCheck:
    """Check that the brokers keep an inactive group's offsets for as long as they keep commits."""
    required = settings.commit_retention_days * 24 * 60
    brokers = (await _call_with_timeout(settings, admin.describe_cluster()))["brokers"]
    resources = [ConfigResource(ConfigResourceType.BROKER, str(broker["node_id"])) for broker in brokers]
    retentions: list[int] = []
    for response in await _call_with_timeout(settings, admin.describe_configs(resources)):
        for _, _, _, _, entries in response.resources:
            retentions += [int(entry[1]) for entry in entries if entry[0] == _OFFSET_RETENTION]
    shortest = min(retentions, default=0)
    return BrokerCheck(
        _OFFSET_RETENTION,
        Verdict.HOLDS if shortest >= required else Verdict.WEAK,
        f"at least {required}, so that old commits are not read again after a long downtime",
        str(shortest) if retentions else "unknown",
        "nothing" if shortest >= required else f"set {_OFFSET_RETENTION}={required} in the brokers' configuration",
    )


@asynccontextmanager
async def _open_admin(settings: TopicSettings) -> AsyncIterator[Any]:
    admin = AIOKafkaAdminClient(
        bootstrap_servers=settings.brokers,
        client_id=settings.client_id,
        request_timeout_ms=round(settings.call_within * 1000),
        **settings.security.build_client_options(),
    )
    with capture_client_log() as client_log:
        try:
            await _call_with_timeout(settings, admin.start())
            yield admin
        except CLIENT_ERRORS as exc:
            raise BrokerUnavailableError(
                settings.brokers, settings.call_within, describe_client_error(exc, client_log)
            ) from exc
        finally:
            with suppress(*CLIENT_ERRORS):  # Do not mask the result of the block.
                await _call_with_timeout(settings, admin.close())


async def _call_with_timeout(settings: TopicSettings, call: Any) -> Any:
    async with asyncio.timeout(settings.call_within):
        return await call


async def _count_brokers(admin: Any, settings: TopicSettings) -> int:
    return len((await _call_with_timeout(settings, admin.describe_cluster()))["brokers"])


async def _create(admin: Any, settings: TopicSettings, topic: _TopicSpec) -> bool:
    """Create the topic, or return False if it exists. aiokafka returns these errors instead of raising them."""
    new = NewTopic(topic.name, topic.partitions, topic.replication, topic_configs=topic.settings)
    reply = await _call_with_timeout(settings, admin.create_topics([new]))
    for name, code, message in ((error[0], error[1], error[2]) for error in reply.topic_errors):
        if code == _TOPIC_EXISTS:
            return False
        if code != 0:
            raise TopicNotCreatedError(
                f"Kafka refused to create topic '{name}'.",
                checked=f"the creation of topic {name}",
                expected=f"{topic.partitions} partitions with {topic.replication} replicas each",
                found=message or f"Kafka error {code}",
                next_action="check your permissions and that there are at least as many brokers as replicas",
            )
    return True


async def _describe(admin: Any, settings: TopicSettings, topic: _TopicSpec) -> tuple[int, int, dict[str, str]]:
    """Return a topic's partition count, lowest replica count and settings.

    This polls, because a broker confirms a new topic shortly before it can describe it.
    """
    resource = ConfigResource(ConfigResourceType.TOPIC, topic.name)
    async with asyncio.timeout(settings.call_within):
        while True:
            (description,) = await admin.describe_topics([topic.name])
            partitions = description["partitions"]
            config: dict[str, str] = {}
            for response in await admin.describe_configs([resource]):
                for _, _, _, _, entries in response.resources:
                    config |= {entry[0]: entry[1] for entry in entries}
            if partitions and config:
                return len(partitions), min(len(partition["replicas"]) for partition in partitions), config
            await asyncio.sleep(_POLL_INTERVAL)
