"""Create an infrahub-sdk client that ignores environment variables.

By default, the SDK reads every unset option from an ``INFRAHUB_*`` variable. These variables could enable retries,
select a branch or a proxy, or turn on a recorder that writes tokens to files. This module therefore configures the SDK
only through explicit arguments. No other module creates an SDK client.
"""

import ssl
from collections.abc import Mapping
from typing import Any

from infrahub_sdk import Config, InfrahubClient
from infrahub_sdk.config import ProxyMountsConfig
from infrahub_sdk.exceptions import Error as SdkError
from infrahub_sdk.schema import GenericSchemaAPI, NodeSchemaAPI, ProfileSchemaAPI, TemplateSchemaAPI
from infrahub_sdk.types import AsyncRequester
from pydantic import ValidationError
from pydantic_settings import BaseSettings, PydanticBaseSettingsSource

from ledger.core.errors import ConfigurationError
from ledger.infrahub.settings import InfrahubSettings

_SCHEMA_SECTIONS = {
    "nodes": NodeSchemaAPI,
    "generics": GenericSchemaAPI,
    "profiles": ProfileSchemaAPI,
    "templates": TemplateSchemaAPI,
}


class SdkClient:
    """The SDK client of one branch. All its requests go through ``requester``, whose errors propagate."""

    def __init__(self, settings: InfrahubSettings, requester: AsyncRequester) -> None:
        self._branch = settings.branch
        self._client = InfrahubClient(config=_build_config(settings, requester))

    async def execute(self, document: str, variables: Mapping[str, Any]) -> Mapping[str, Any]:
        """Send a GraphQL document and return the ``data`` of the response."""
        data: Mapping[str, Any] = await self._client.execute_graphql(
            document, variables=dict(variables), branch_name=self._branch
        )
        return data

    async def fetch_schema_document(self) -> Mapping[str, Any]:
        """Fetch the schema in the format of ``GET /api/schema``.

        Raises:
            ValueError, LookupError, TypeError, AttributeError: The document is malformed.
        """
        try:
            kinds = await self._client.schema.all(self._branch, refresh=True)
        except SdkError as error:
            raise ValueError("infrahub-sdk cannot parse the schema") from error
        document: dict[str, Any] = {"main": self._client.schema.cache[self._branch].hash or None}
        for section, model in _SCHEMA_SECTIONS.items():
            document[section] = [kind.model_dump(mode="json") for kind in kinds.values() if isinstance(kind, model)]
        return document


class _ExplicitConfig(Config):
    """SDK configuration that uses constructor arguments only."""

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        """Keep the constructor arguments and drop all other sources."""
        arguments, *_ = super().settings_customise_sources(
            settings_cls, init_settings, env_settings, dotenv_settings, file_secret_settings
        )
        return (arguments,)


def _build_config(settings: InfrahubSettings, requester: AsyncRequester) -> Config:
    try:
        config = _ExplicitConfig(
            address=settings.url,
            api_token=settings.token.get_secret_value() if settings.token is not None else None,
            default_branch=settings.branch,
            requester=requester,
            # Only the gateway knows whether a write may be sent again (G5).
            retry_on_failure=False,
            rate_limit_retry_enabled=True,  # With 0 retries. Disabled, the SDK reports HTTP 429 as a GraphQL error.
            rate_limit_max_retries=0,
            # The default of this option is read from the environment when the SDK is imported.
            proxy_mounts=ProxyMountsConfig.model_construct(http=None, https=None),
        )
    except ValidationError as error:
        # The SDK's message is dropped, because it contains the token (G12).
        fields = ", ".join(str(problem["loc"][0]) for problem in error.errors() if problem["loc"])
        raise ConfigurationError(
            f"The Infrahub SDK refused the settings of {settings.binding}: {fields or 'invalid combination'}.",
            next_action="correct the destination's settings",
        ) from None
    # The SDK would load the system's CA certificates for every client, although all requests go through our
    # transport. An empty context is cheap, and makes a request that bypasses the transport fail.
    config.set_ssl_context(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    return config
