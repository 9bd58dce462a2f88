"""SASL and TLS connections to a real broker (G12)."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from pydantic import SecretStr

from consumers.intake.errors import BrokerUnavailableError
from consumers.intake.handler import MessageHandler
from consumers.relay.settings import RelaySettings
from consumers.relay.topic_reader import read_topic
from consumers.service.topics import TopicSettings, check_topics, create_topics
from ledger.audit.verification.topic import TopicAudit
from ledger.kafka.broker import BrokerSecurity
from ledger.store.ledger import Ledger
from producers.runs.publish import BrokerNotReachedError, CommitPublisher, PublishSettings
from scripts.servers.kafka_broker import KafkaCluster, broker_jars
from tests.integration.kafka.test_relay import relay_everything
from tests.support.kafka.commit_topic import CommitTopic
from tests.support.ledgers.store import BINDING, make_commit

pytestmark = [pytest.mark.integration, pytest.mark.broker, pytest.mark.rules("G12")]

PASSWORD = "canary-77d1-scram-password"
SECURITY = BrokerSecurity(protocol="SASL_PLAINTEXT", username="ledger", password=SecretStr(PASSWORD))
_LOGIN = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
WRONG = SECURITY.model_copy(update={"password": SecretStr("canary-0000-another")})


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create the broker's key and self-signed certificate."""
    directory = tmp_path_factory.mktemp("kafka")
    keys = ["-alias", "broker", "-keystore", str(directory / "broker.p12"), "-storepass", "changeit"]
    names = ["-dname", "CN=127.0.0.1", "-ext", "SAN=IP:127.0.0.1", "-ext", "BC=ca:true"]
    created = ["-genkeypair", "-keyalg", "RSA", "-storetype", "PKCS12", "-validity", "2"]
    subprocess.run(["keytool", *created, *keys, *names], check=True, capture_output=True)
    subprocess.run(
        ["keytool", "-exportcert", "-rfc", *keys, "-file", str(directory / "ca.pem")], check=True, capture_output=True
    )
    return directory


@pytest.fixture(scope="module")
def secured_kafka(folder: Path) -> Iterator[KafkaCluster]:
    with KafkaCluster(
        broker_jars(),
        folder,
        listeners={"PLAINTEXT": "PLAINTEXT", "GUARDED": "SASL_PLAINTEXT", "TLS": "SASL_SSL"},
        scram={"ledger": PASSWORD},
        properties={
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.guarded.scram-sha-512.sasl.jaas.config": _LOGIN,
            "listener.name.tls.scram-sha-512.sasl.jaas.config": _LOGIN,
            "listener.name.tls.ssl.keystore.location": str(folder / "broker.p12"),
            "listener.name.tls.ssl.keystore.type": "PKCS12",
            "listener.name.tls.ssl.keystore.password": "changeit",
            "listener.name.tls.ssl.key.password": "changeit",
        },
    ) as running:
        yield running


def topics(guarded: KafkaCluster, security: BrokerSecurity) -> TopicSettings:
    return TopicSettings(
        brokers=guarded.bootstrap("GUARDED"),
        security=security,
        commits_topic="commits",
        events_topic="events",
        partitions=1,
        call_within=5.0,
    )


async def test_g12_commits_and_events_flow_with_sasl(secured_kafka: KafkaCluster, inbox: Ledger) -> None:
    brokers = secured_kafka.bootstrap("GUARDED")
    await create_topics(topics(secured_kafka, SECURITY))
    async with CommitPublisher(PublishSettings(brokers=brokers, security=SECURITY, topic="commits")) as publisher:
        await publisher.publish(make_commit())
    # The test reads offsets over the plaintext listener. The intake uses the secured one.
    topic = CommitTopic(secured_kafka.bootstrap(), "commits")
    await topic.consume_all(MessageHandler(inbox, [BINDING]).handle, brokers=brokers, security=SECURITY)
    relay = RelaySettings(brokers=brokers, security=SECURITY, topic="events", send_within=10.0, poll_interval=0.05)
    await relay_everything(relay, inbox)
    audit = TopicAudit()
    await read_topic(relay, audit.feed)
    assert (audit.is_intact, audit.messages) == (True, 1)


@pytest.mark.rules("G11")
async def test_g11_wrong_password_is_reported_but_not_shown(secured_kafka: KafkaCluster) -> None:
    settings = PublishSettings(brokers=secured_kafka.bootstrap("GUARDED"), security=WRONG, publish_within=10.0)
    async with CommitPublisher(settings) as publisher:
        with pytest.raises(BrokerNotReachedError, match="uthentication failed") as refused:
            await publisher.publish(make_commit())
    assert "canary" not in str(refused.value)
    with pytest.raises(BrokerUnavailableError, match="uthentication failed"):
        await check_topics(topics(secured_kafka, WRONG))


@pytest.mark.rules("G11")
async def test_g12_broker_certificate_is_verified(secured_kafka: KafkaCluster, folder: Path) -> None:
    trusting = BrokerSecurity.model_validate(
        {**SECURITY.model_dump(), "protocol": "SASL_SSL", "ca_file": folder / "ca.pem"}
    )
    settings = PublishSettings(brokers=secured_kafka.bootstrap("TLS"), security=trusting, topic="encrypted")
    await create_topics(topics(secured_kafka, SECURITY).model_copy(update={"commits_topic": "encrypted"}))
    async with CommitPublisher(settings) as publisher:
        await publisher.publish(make_commit())

    strange = settings.model_copy(update={"security": trusting.model_copy(update={"ca_file": None})})
    async with CommitPublisher(strange) as publisher:
        with pytest.raises(BrokerNotReachedError, match="CERTIFICATE_VERIFY_FAILED"):
            await publisher.publish(make_commit())
