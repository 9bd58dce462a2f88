"""TLS and SASL settings for Kafka, and diagnosis of failed connections."""

from __future__ import annotations

import logging
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Literal, Self

from pydantic import BaseModel, ConfigDict, SecretStr, model_validator

from ledger.core.errors import ConfigurationError
from ledger.core.tls import create_tls_context

SecurityProtocol = Literal["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]
SaslMechanism = Literal["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"]
TOPIC_NAME = r"^[A-Za-z0-9._-]{1,249}$"

_CLIENT_LOGGER = "aiokafka"


class BrokerSecurity(BaseModel):
    """Authentication and encryption of broker connections.

    Attributes:
        protocol: The Kafka security protocol.
        sasl_mechanism: The SASL mechanism. SCRAM never sends the password.
        username: The SASL user name.
        password: The SASL password.
        ca_file: PEM file of trusted certificate authorities. Defaults to the system's.
        cert_file: PEM file of the client certificate, which may include the key.
        key_file: PEM file of the client key, if it is separate.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    protocol: SecurityProtocol = "PLAINTEXT"
    sasl_mechanism: SaslMechanism = "SCRAM-SHA-512"
    username: str | None = None
    password: SecretStr | None = None
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None

    @model_validator(mode="after")
    def _validate_combination(self) -> Self:
        """Reject incomplete settings, and settings that the client would silently ignore."""
        if self.has_sasl and not (self.username and self.password):
            raise ValueError(f"{self.protocol} needs a username and a password")
        if not self.has_sasl and (self.username or self.password):
            raise ValueError(f"{self.protocol} does not use a username or password; use SASL_SSL")
        if not self.has_tls and (self.ca_file or self.cert_file or self.key_file):
            raise ValueError(f"{self.protocol} does not use certificate files; use SSL or SASL_SSL")
        if self.key_file and not self.cert_file:
            raise ValueError("key_file requires cert_file")
        return self

    @property
    def has_sasl(self) -> bool:
        """Whether the client authenticates with SASL."""
        return self.protocol.startswith("SASL_")

    @property
    def has_tls(self) -> bool:
        """Whether the connection is encrypted and the broker's certificate checked."""
        return self.protocol.endswith("SSL")

    def build_client_options(self) -> dict[str, Any]:
        """Return the security arguments for an aiokafka client.

        Raises:
            ConfigurationError: A certificate file is unreadable or invalid.
        """
        options: dict[str, Any] = {"security_protocol": self.protocol}
        if self.has_sasl and self.password is not None:
            options |= {
                "sasl_mechanism": self.sasl_mechanism,
                "sasl_plain_username": self.username,
                "sasl_plain_password": self.password.get_secret_value(),
            }
        if self.has_tls:
            options["ssl_context"] = self._create_ssl_context()
        return options

    def _create_ssl_context(self) -> ssl.SSLContext:
        try:
            context = create_tls_context(self.ca_file)
        except (OSError, ssl.SSLError) as exc:
            raise _certificate_error("ca_file", self.ca_file, exc) from exc
        if self.cert_file is not None:
            try:
                # The empty password prevents a terminal prompt for an encrypted key.
                context.load_cert_chain(str(self.cert_file), self.key_file and str(self.key_file), password="")
            except (OSError, ssl.SSLError) as exc:
                raise _certificate_error("cert_file or key_file", self.cert_file, exc) from exc
        return context


def _certificate_error(setting: str, path: Path | None, error: Exception) -> ConfigurationError:
    return ConfigurationError(
        f"Cannot load the Kafka {setting} '{path}'.",
        checked=f"the {setting} for the brokers",
        expected="a readable PEM file without a passphrase",
        found=f"{path}: {type(error).__name__}",
        next_action="correct the setting, or make the file readable for this user",
    )


@contextmanager
def capture_client_log() -> Iterator[list[str]]:
    """Collect aiokafka's warnings and errors for the duration of the block.

    A wrong password, a bad certificate and an unreachable broker raise the same error. Only the log has the reason.
    """
    client_log: list[str] = []

    class Listener(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            client_log.append(record.getMessage())

    listener = Listener(logging.WARNING)
    logger = logging.getLogger(_CLIENT_LOGGER)
    logger.addHandler(listener)
    try:
        yield client_log
    finally:
        logger.removeHandler(listener)


def describe_client_error(error: BaseException | None, client_log: list[str]) -> str:
    """Return the error's class name followed by the client's last log message."""
    return ": ".join([type(error).__name__, *client_log[-1:]])
