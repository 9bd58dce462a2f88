"""Define the ``[kafka]`` settings. This module does not import aiokafka, which is slow to load."""

from pathlib import Path
from typing import Literal, Self

from pydantic import BaseModel, ConfigDict, Field, SecretStr, model_validator

_ADDRESS = r"([^\s,:\[\]]+|\[[0-9A-Fa-f:.]+\]):\d+"
_ADDRESSES = rf"^{_ADDRESS}(\s*,\s*{_ADDRESS})*$"
_TOPIC_NAME = r"^[A-Za-z0-9._-]{1,249}$"


class KafkaSettings(BaseModel):
    """How to reach Kafka. It is used only if ``brokers`` is set.

    Attributes:
        brokers: Comma-separated ``host:port`` pairs. An IPv6 address has brackets, as in ``[::1]:9092``.
        username: The SASL account.
        password_file: A file that contains the SASL password, as an alternative to ``password``.
        ca_file: The authorities that sign the brokers' certificates. Defaults to the system's.
        cert_file: The client certificate.
        key_file: The client's private key, if it is not in ``cert_file``.
        commits_topic: The topic of plan commits.
        events_topic: The topic to which the relay publishes the ledger's events.
        change_topic: The topic of the change feed. Without it, there is no feed.
        group: The consumer group of the intakes.
        timeout: Seconds to wait for the brokers, including the client's retries.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    brokers: str | None = Field(default=None, pattern=_ADDRESSES)
    security_protocol: Literal["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"] = "PLAINTEXT"
    sasl_mechanism: Literal["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"] = "SCRAM-SHA-512"
    username: str | None = None
    password: SecretStr | None = None
    password_file: Path | None = None
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    commits_topic: str = Field(default="plan-commits", pattern=_TOPIC_NAME)
    events_topic: str = Field(default="ledger-events", pattern=_TOPIC_NAME)
    change_topic: str | None = Field(default=None, pattern=_TOPIC_NAME)
    group: str = Field(default="apply-ledger-intake", min_length=1)
    timeout: float = Field(default=30.0, gt=0)

    @property
    def is_configured(self) -> bool:
        """Whether commits are published instead of being written into the inbox."""
        return self.brokers is not None

    @property
    def relayed_topics(self) -> list[str]:
        """The topics to which a worker publishes."""
        return [self.events_topic] if self.change_topic is None else [self.events_topic, self.change_topic]

    @property
    def uses_sasl(self) -> bool:
        """Whether the client authenticates with a username and password."""
        return self.security_protocol in ("SASL_PLAINTEXT", "SASL_SSL")

    @property
    def uses_tls(self) -> bool:
        """Whether the connection is encrypted and the broker's certificate is checked."""
        return self.security_protocol in ("SSL", "SASL_SSL")

    @model_validator(mode="after")
    def _check_change_topic(self) -> Self:
        # A relay's cursor belongs to its topic, so two relays on one topic would each skip the other's events.
        if self.change_topic in (self.commits_topic, self.events_topic):
            raise ValueError("change_topic must differ from commits_topic and events_topic")
        return self

    # The client ignores settings that its protocol does not use, so a user could wrongly assume that they apply.

    @model_validator(mode="after")
    def _check_credentials(self) -> Self:
        has_password = bool(self.password or self.password_file)
        if self.password and self.password_file:
            raise ValueError("set password or password_file, not both")
        if self.uses_sasl and not (self.username and has_password):
            raise ValueError(f"{self.security_protocol} needs a username and a password")
        if not self.uses_sasl and (self.username or has_password):
            raise ValueError(f"{self.security_protocol} does not use a username or password; use SASL_SSL")
        return self

    @model_validator(mode="after")
    def _check_certificates(self) -> Self:
        if not self.uses_tls and (self.ca_file or self.cert_file):
            raise ValueError(f"{self.security_protocol} does not use certificate files; use SSL or SASL_SSL")
        if self.key_file and not self.cert_file:
            raise ValueError("key_file requires cert_file")
        return self
