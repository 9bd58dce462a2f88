"""The ``[kafka]`` table of the settings."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Self

from pydantic import BaseModel, ConfigDict, Field, SecretStr, ValidationError, model_validator

from ledger.core.errors import ConfigurationError
from ledger.core.secret_files import read_secret_file
from ledger.kafka.broker import TOPIC_NAME, BrokerSecurity, SaslMechanism, SecurityProtocol

if TYPE_CHECKING:
    from consumers.intake.settings import IntakeSettings
    from consumers.relay.settings import RelaySettings
    from consumers.service.topics import TopicSettings
    from producers.runs.publish import PublishSettings


class KafkaSettings(BaseModel):
    """Kafka connection settings. Kafka is used only if ``brokers`` is set. Durations are in seconds.

    Attributes:
        brokers: Comma-separated ``host:port`` pairs.
        username: The SASL account.
        password_file: A file that contains the SASL password, as an alternative to ``password``.
        ca_file: The authorities that sign the brokers' certificates. Defaults to the system's.
        cert_file: The client certificate.
        key_file: The client's private key, if it is not in ``cert_file``.
        commits_topic: The topic for plan commits.
        events_topic: The topic to which the relay publishes ledger events.
        client_id: The prefix of each component's client ID.
        group: The consumer group of the intakes.
        request_timeout: The timeout of one request to a broker.
        publish_within: The timeout for publishing a commit, including retries.
        taken_within: How long ``apply`` waits for an intake to consume its commit.
        session_timeout: How long an unresponsive intake keeps its partitions.
        stuck_after: How long an intake may go without completing a poll before its process exits.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    brokers: str | None = Field(default=None, pattern=r"^[^\s,:]+:\d+(\s*,\s*[^\s,:]+:\d+)*$")
    security_protocol: SecurityProtocol = "PLAINTEXT"
    sasl_mechanism: SaslMechanism = "SCRAM-SHA-512"
    username: str | None = None
    password: SecretStr | None = None
    password_file: Path | None = None
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    commits_topic: str = Field(default="plan-commits", pattern=TOPIC_NAME)
    events_topic: str = Field(default="ledger-events", pattern=TOPIC_NAME)
    client_id: str = Field(default="apply-ledger", min_length=1)
    group: str = Field(default="apply-ledger-intake", min_length=1)
    request_timeout: float = Field(default=10.0, gt=0)
    publish_within: float = Field(default=30.0, gt=0)
    taken_within: float = Field(default=120.0, gt=0)
    session_timeout: float = Field(default=10.0, gt=0)
    stuck_after: float = Field(default=60.0, gt=0)

    @model_validator(mode="after")
    def _validate_password_source(self) -> Self:
        if self.password and self.password_file:
            raise ValueError("set password or password_file, not both")
        return self

    @property
    def is_configured(self) -> bool:
        """Whether commits are published instead of being written into the inbox."""
        return self.brokers is not None

    def require_brokers(self) -> str:
        """Return the brokers' addresses, or raise ``ConfigurationError`` if there are none."""
        if self.brokers is None:
            raise ConfigurationError(
                "No Kafka brokers are configured.",
                checked="kafka.brokers",
                expected="at least one address",
                found="none",
                next_action="set APPLY_LEDGER_KAFKA__BROKERS to host:port, or `brokers` in the table [kafka]",
            )
        return self.brokers

    def read_password(self) -> SecretStr | None:
        """Return the SASL password. Raise ``ConfigurationError`` if its file is unreadable or empty."""
        if self.password_file is None:
            return self.password
        password = read_secret_file("kafka.password_file", self.password_file)
        if not password:
            raise ConfigurationError(
                f"The Kafka password file {self.password_file} is empty.",
                checked="the file that kafka.password_file names",
                expected="the password of the SASL account",
                found=f"{self.password_file} is empty",
                next_action="write the password into it",
            )
        return SecretStr(password)

    def build_security(self) -> BrokerSecurity:
        """Return the protocol and credentials. Raise ``ConfigurationError`` if they do not match."""
        try:
            return BrokerSecurity(
                protocol=self.security_protocol,
                sasl_mechanism=self.sasl_mechanism,
                username=self.username,
                password=self.read_password(),
                ca_file=self.ca_file,
                cert_file=self.cert_file,
                key_file=self.key_file,
            )
        except ValidationError as exc:
            raise ConfigurationError(
                f"The Kafka credentials do not match the security protocol {self.security_protocol}.",
                checked="the [kafka] settings",
                expected="exactly the settings that the protocol uses",
                found="; ".join(error["msg"] for error in exc.errors(include_input=False)),
                next_action="see docs/reference/settings.md for the settings of each protocol",
            ) from None  # The cause would show the password.

    def build_publish_settings(self) -> PublishSettings:
        """Return the settings for publishing commits."""
        from producers.runs.publish import PublishSettings

        return PublishSettings(
            brokers=self.require_brokers(),
            security=self.build_security(),
            topic=self.commits_topic,
            client_id=f"{self.client_id}-commit",
            request_timeout=self.request_timeout,
            publish_within=self.publish_within,
        )

    def build_intake_settings(self) -> IntakeSettings:
        """Return the settings for consuming commits."""
        from consumers.intake.settings import IntakeSettings

        return IntakeSettings(
            brokers=self.require_brokers(),
            security=self.build_security(),
            topic=self.commits_topic,
            group=self.group,
            client_id=f"{self.client_id}-intake",
            request_timeout=self.request_timeout,
            session_timeout=self.session_timeout,
            heartbeat_interval=self.session_timeout / 3,
            stuck_after=self.stuck_after,
        )

    def build_relay_settings(self) -> RelaySettings:
        """Return the settings for publishing and reading ledger events."""
        from consumers.relay.settings import RelaySettings

        return RelaySettings(
            brokers=self.require_brokers(),
            security=self.build_security(),
            topic=self.events_topic,
            client_id=f"{self.client_id}-relay",
            request_timeout=self.request_timeout,
        )

    def build_topic_settings(self, **overrides: int | None) -> TopicSettings:
        """Return the settings for creating and checking topics. An override of None keeps the default."""
        from consumers.service.topics import TopicSettings

        return TopicSettings.model_validate(
            {
                "brokers": self.require_brokers(),
                "security": self.build_security(),
                "client_id": f"{self.client_id}-admin",
                "commits_topic": self.commits_topic,
                "events_topic": self.events_topic,
                **{name: value for name, value in overrides.items() if value is not None},
            }
        )
