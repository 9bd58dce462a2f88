"""Settings of the relay."""

from __future__ import annotations

from typing import Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from ledger.kafka.broker import TOPIC_NAME, BrokerSecurity


class RelaySettings(BaseModel):
    """The relay's topic and limits. Times are in seconds.

    Attributes:
        brokers: Comma-separated ``host:port`` pairs.
        security: TLS and SASL settings.
        topic: The topic for the events of all bindings.
        client_id: The client name in the brokers' logs.
        request_timeout: Timeout of one request to a broker.
        send_within: Timeout for sending one batch.
        batch_events: Maximum number of events per batch.
        claim_ttl: How long an unresponsive relay keeps its bindings.
        poll_interval: How often an idle relay checks for new events.
        retry_wait: Delay before a retry while the ledger or the brokers are unavailable.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    brokers: str = Field(min_length=1)
    security: BrokerSecurity = BrokerSecurity()
    topic: str = Field(default="ledger-events", pattern=TOPIC_NAME)
    client_id: str = "apply-ledger-relay"
    request_timeout: float = Field(default=10.0, gt=0)
    send_within: float = Field(default=15.0, gt=0)
    batch_events: int = Field(default=500, ge=1)
    claim_ttl: float = Field(default=30.0, gt=0)
    poll_interval: float = Field(default=0.25, gt=0)
    retry_wait: float = Field(default=1.0, gt=0)

    @model_validator(mode="after")
    def _validate_claim_ttl(self) -> Self:
        """Reject a TTL that a send could outlive, because two relays could then repeat one batch forever."""
        if self.claim_ttl <= self.send_within:
            raise ValueError(f"claim_ttl ({self.claim_ttl} s) must be longer than send_within ({self.send_within} s)")
        return self
