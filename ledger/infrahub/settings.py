"""Define and validate the settings of a connection to Infrahub."""

from urllib.parse import urlsplit

from pydantic import BaseModel, ConfigDict, Field, InstanceOf, SecretStr, field_validator

from ledger.core.binding import DestinationBinding, normalise_url
from ledger.core.connection import Route
from ledger.core.errors import ConfigurationError


class InfrahubSettings(BaseModel):
    """The settings of a declared Infrahub destination. None of them is read from the environment.

    Times are in seconds. ``request_timeout`` limits a whole request during an apply, and ``read_timeout`` the request
    for one page during planning. A retryable request is sent at most ``attempts`` times, with a backoff that grows from
    ``retry_wait`` to ``retry_wait_max``. A busy server can ask for a longer wait.

    Requests go to ``url`` by ``route``. If the server has moved, ``log_url`` is the ledger's name for it.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", hide_input_in_errors=True)

    url: str
    log_url: str | None = None
    branch: str = Field(min_length=1)
    token: SecretStr | None = None
    route: InstanceOf[Route] = Route()
    request_timeout: float = Field(default=30.0, gt=0)
    read_timeout: float = Field(default=120.0, gt=0)
    connect_timeout: float = Field(default=5.0, gt=0)
    page_size: int = Field(default=200, ge=2, le=1000)
    attempts: int = Field(default=4, ge=1, le=20)
    retry_wait: float = Field(default=0.25, ge=0)
    retry_wait_max: float = Field(default=5.0, ge=0)

    @field_validator("url")
    @classmethod
    def _validate_url(cls, url: str) -> str:
        """Reject an address that could carry a credential into logs and proxies (G12)."""
        normalise_url(url)  # Raises ConfigurationError for an invalid URL.
        parts = urlsplit(url.strip())
        if "@" in parts.netloc or parts.query or parts.fragment:
            raise ConfigurationError(
                "The Infrahub address must not contain user info, a query or a fragment.",
                next_action="remove that part of the address, and put the token in INFRAHUB_API_TOKEN or a token file",
            )
        return url.strip().rstrip("/")

    @field_validator("token")
    @classmethod
    def _validate_token(cls, token: SecretStr | None) -> SecretStr | None:
        """Reject a token that is not a valid header value, before an HTTP library prints it in an error (G12)."""
        if token is None or token.get_secret_value() == "":
            return None
        if not all("\x21" <= character <= "\x7e" for character in token.get_secret_value()):
            raise ConfigurationError(
                "The Infrahub token contains whitespace or a character that is not printable ASCII.",
                next_action="check the token file or variable, for example for a trailing line break",
            )
        return token

    @property
    def binding(self) -> DestinationBinding:
        """The normalized name of the log."""
        return DestinationBinding(url=self.log_url or self.url, branch=self.branch).normalised()

    @property
    def secrets(self) -> tuple[str, ...]:
        """The values that must be redacted."""
        tokens = () if self.token is None else (self.token.get_secret_value(),)
        return (*tokens, *self.route.secrets)
