"""SASL and TLS connections, the documented permissions, and the settings for them."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.protocol.admin import CreateAclsRequest
from pydantic import SecretStr, ValidationError

from consumers.relay import read_published_heads
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.kafka.client import open_admin
from ledger.kafka.group import check_group
from ledger.kafka.settings import KafkaSettings
from ledger.kafka.topics import check_topics, create_topics
from producers.publish import publish_commit
from scripts.servers.kafka_broker import KafkaCluster, broker_jars
from tests.support.harness.cli import CommandLine
from tests.support.ledgers.store import make_commit
from tests.support.proxies.certificates import issue

PASSWORD = "canary-77d1-scram-password"
TOPICS = ("plan-commits", "ledger-events", "ledger-changes")

# The codes of Kafka's protocol for access control lists.
TOPIC_RESOURCE, GROUP_RESOURCE, LITERAL_NAME, ALLOW = 2, 3, 3, 3
READ, WRITE, CREATE = 3, 4, 5

PERMISSIONS = {
    "administrator": (CREATE, TOPICS),
    "pipeline": (WRITE, ["plan-commits"]),
    "worker": (READ, ["plan-commits"]),
    "auditor": (READ, ["ledger-events"]),
}
"""The operation that the deployment guide allows each account, and its topics."""


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("kafka")


@pytest.fixture(scope="module")
def secured_cluster(folder: Path) -> Iterator[KafkaCluster]:
    """Run a broker with SCRAM, permissions and TLS.

    Its certificate lacks an authority key identifier. The listener MISNAMED has a certificate for another address.
    """
    authority = issue(folder / "ca.pem")
    (folder / "password").write_text(f"{PASSWORD}\n")
    properties = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:ledger",  # The broker's own connections are anonymous.
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.tls.scram-sha-512.sasl.jaas.config": (
            "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        ),
    }
    for listener, address in (("tls", "127.0.0.1"), ("misnamed", "192.0.2.1")):
        keystore = folder / f"{listener}.pem"
        issue(keystore, authority, address=address)
        keystore.write_text(keystore.with_suffix(".key").read_text() + keystore.read_text())
        properties[f"listener.name.{listener}.ssl.keystore.location"] = str(keystore)
        properties[f"listener.name.{listener}.ssl.keystore.type"] = "PEM"
    listeners = {"PLAINTEXT": "PLAINTEXT", "TLS": "SASL_SSL", "MISNAMED": "SSL"}
    accounts = dict.fromkeys(["ledger", *PERMISSIONS], PASSWORD)
    with KafkaCluster(broker_jars(), folder, listeners=listeners, scram=accounts, properties=properties) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def secured(secured_cluster: KafkaCluster, folder: Path) -> KafkaSettings:
    """Return the settings of a superuser."""
    return KafkaSettings(
        brokers=secured_cluster.bootstrap("TLS"),
        security_protocol="SASL_SSL",
        username="ledger",
        password_file=folder / "password",
        ca_file=folder / "ca.pem",
    )


async def grant_permissions(superuser: KafkaSettings) -> None:
    async with open_admin(superuser) as admin:
        for account, (operation, topics) in PERMISSIONS.items():
            for topic in topics:
                rule = CreateAclsRequest(TOPIC_RESOURCE, topic, LITERAL_NAME, f"User:{account}", "*", operation, ALLOW)
                await admin._send_request(rule)  # aiokafka has no method for this request.
        rule = CreateAclsRequest(GROUP_RESOURCE, superuser.group, LITERAL_NAME, "User:worker", "*", READ, ALLOW)
        await admin._send_request(rule)


@pytest.mark.long
@pytest.mark.broker
async def test_documented_permissions_suffice_to_create_check_and_use_the_topics(
    secured: KafkaSettings, cli: CommandLine
) -> None:
    def log_in(account: str) -> KafkaSettings:
        return secured.model_copy(update={"username": account, "change_topic": "ledger-changes"})

    def run_doctor(account: str, **variables: str) -> list[dict[str, str]]:
        """Return the results of the checks of Kafka."""
        for name, value in log_in(account).model_dump(exclude_defaults=True).items():
            variables[f"APPLY_LEDGER_KAFKA__{name.upper()}"] = str(value)
        results: list[dict[str, str]] = json.loads(cli.run("doctor", "--output", "json", **variables).stdout)
        return [result for result in results if result["subject"].startswith("Kafka")]

    # Only the check of Kafka matters here, so any server will do.
    with_token = {"APPLY_LEDGER_SERVER": cli.sandbox.url, "APPLY_LEDGER_TOKEN": "unused"}
    await grant_permissions(secured)
    (missing,) = run_doctor("pipeline", **with_token)
    assert missing["status"] == "failed"
    assert "'plan-commits' does not exist" in missing["message"]
    assert "kafka init" in missing["next_action"]

    assert tuple(topic.name for topic in await create_topics(log_in("administrator"))) == TOPICS
    assert await create_topics(log_in("administrator")) == []
    assert (await publish_commit(log_in("pipeline"), make_commit())).offset == 0
    reachable, unchecked = run_doctor("pipeline", **with_token)
    assert reachable["status"] == "ok"
    assert unchecked["status"] == "warning"
    assert "'plan-commits' were not checked" in unchecked["message"]
    assert await read_published_heads(log_in("auditor"), "ledger-events") == []

    assert await check_group(log_in("worker"), "a ledger's id") is None
    for account in ("administrator", "pipeline"):  # One may not see the topic, and the other may not see the group.
        warning = await check_group(log_in(account), "a ledger's id")
        assert warning is not None
        assert "may not read them" in warning.message

    # The same account is not enough for a host that can run a worker.
    (hidden,) = run_doctor("pipeline")
    assert hidden["status"] == "failed"
    assert "'ledger-events' does not exist, or this account has no permission" in hidden["message"]


@pytest.mark.long
@pytest.mark.broker
@pytest.mark.rules("G12")
async def test_wrong_password_is_reported_but_not_shown(secured: KafkaSettings) -> None:
    wrong = secured.model_copy(update={"password_file": None, "password": SecretStr("canary-another")})
    with pytest.raises(UnavailableError, match="uthentication failed") as refused:
        await publish_commit(wrong, make_commit())
    assert "canary" not in str(refused.value)


@pytest.mark.broker
async def test_broker_without_an_authority_key_identifier_is_trusted(secured: KafkaSettings) -> None:
    async with open_admin(secured) as admin:
        cluster = await admin.describe_cluster()
    assert len(cluster["brokers"]) == 1


@pytest.mark.broker
async def test_certificate_for_another_address_is_rejected(secured_cluster: KafkaCluster, folder: Path) -> None:
    brokers = secured_cluster.bootstrap("MISNAMED")
    settings = KafkaSettings(brokers=brokers, security_protocol="SSL", ca_file=folder / "ca.pem")
    with pytest.raises(UnavailableError, match="IP address mismatch"):
        await publish_commit(settings, make_commit())


@pytest.mark.broker
async def test_unknown_certificate_is_rejected(secured: KafkaSettings) -> None:
    with pytest.raises(UnavailableError, match="CERTIFICATE_VERIFY_FAILED"):
        await publish_commit(secured.model_copy(update={"ca_file": None}), make_commit())


@pytest.mark.parametrize(
    ("values", "problem"),
    [
        ({"security_protocol": "SASL_SSL", "username": "a"}, "needs a username and a password"),
        ({"username": "a", "password": "b"}, "does not use a username"),
        ({"password": "b", "password_file": "file"}, "not both"),
        ({"ca_file": "ca.pem"}, "does not use certificate files"),
        ({"security_protocol": "SSL", "key_file": "key.pem"}, "requires cert_file"),
    ],
)
def test_settings_that_the_protocol_would_ignore_are_rejected(values: dict[str, Any], problem: str) -> None:
    with pytest.raises(ValidationError, match=problem):
        KafkaSettings(**values)


@pytest.mark.parametrize(
    ("values", "problem"),
    [
        ({"brokers": None}, "APPLY_LEDGER_KAFKA__BROKERS"),
        ({"security_protocol": "SSL", "cert_file": Path("missing")}, "Cannot load the certificates"),
        ({"security_protocol": "SASL_SSL", "username": "a", "password_file": Path("missing")}, "cannot be read"),
    ],
)
async def test_incomplete_settings_are_reported_before_connecting(values: dict[str, Any], problem: str) -> None:
    with pytest.raises(ConfigurationError, match=problem):
        await check_topics(KafkaSettings.model_validate({"brokers": "127.0.0.1:9"} | values), TOPICS)


@pytest.mark.parametrize("topic", ["plan-commits", "ledger-events"])
def test_change_feed_needs_a_topic_of_its_own(topic: str) -> None:
    with pytest.raises(ValidationError, match="change_topic must differ"):
        KafkaSettings(change_topic=topic)


def test_ipv6_broker_is_accepted_in_brackets() -> None:
    assert KafkaSettings(brokers="[2001:db8::1]:9092, kafka:9092").is_configured
    with pytest.raises(ValidationError, match="brokers"):
        KafkaSettings(brokers="2001:db8::1:9092")


async def test_admin_client_that_hangs_while_closing_is_abandoned(monkeypatch: pytest.MonkeyPatch) -> None:
    async def hang(_admin: AIOKafkaAdminClient) -> None:
        for _ in range(100):  # A deadline that has passed strikes in the next turn of the event loop.
            await asyncio.sleep(0)
        pytest.fail("Closing has no deadline.")

    monkeypatch.setattr("ledger.kafka.client._CLOSE_TIMEOUT", 0)
    monkeypatch.setattr(AIOKafkaAdminClient, "start", AsyncMock())
    monkeypatch.setattr(AIOKafkaAdminClient, "close", hang)
    async with open_admin(KafkaSettings(brokers="kafka:9092")):
        pass
