"""Settings of the intake."""

from __future__ import annotations

from pydantic import BaseModel, ConfigDict, Field

from ledger.kafka.broker import TOPIC_NAME, BrokerSecurity


class IntakeSettings(BaseModel):
    """The intake's topic, consumer group and limits. Times are in seconds.

    Attributes:
        brokers: Comma-separated ``host:port`` pairs.
        security: TLS and SASL settings.
        topic: The topic of plan commits.
        group: The consumer group.
        client_id: The client name in the brokers' logs.
        start_within: How long to keep trying to connect.
        request_timeout: Timeout of one request to a broker.
        call_within: Timeout of one client call, including its internal retries.
        session_timeout: How long an unresponsive member keeps its partitions.
        heartbeat_interval: Time between heartbeats to the group coordinator.
        poll_wait: How long a poll waits for messages.
        poll_records: Maximum number of messages per poll.
        batch_size: Maximum number of messages per transaction, which blocks the destination's writer.
        stuck_after: Time without progress after which the intake fails.
        retry_wait: Delay before a retry while the ledger or the brokers are unavailable.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    brokers: str = Field(min_length=1)
    security: BrokerSecurity = BrokerSecurity()
    topic: str = Field(default="plan-commits", pattern=TOPIC_NAME)
    group: str = Field(default="apply-ledger-intake", min_length=1)
    client_id: str = "apply-ledger-intake"
    start_within: float = Field(default=30.0, gt=0)
    request_timeout: float = Field(default=10.0, gt=0)
    call_within: float = Field(default=15.0, gt=0)
    session_timeout: float = Field(default=10.0, gt=0)
    heartbeat_interval: float = Field(default=3.0, gt=0)
    poll_wait: float = Field(default=0.5, gt=0)
    poll_records: int = Field(default=100, ge=1)
    batch_size: int = Field(default=20, ge=1)
    stuck_after: float = Field(default=60.0, gt=0)
    retry_wait: float = Field(default=1.0, gt=0)
