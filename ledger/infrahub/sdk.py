"""An infrahub-sdk client that ignores the environment. No other module imports the SDK.

By default, the SDK reads every unset option from ``INFRAHUB_*`` variables, including retries, the branch, proxies and a
recorder that writes tokens to files. This module passes every option explicitly. It also disables the environment as a
source, because the SDK fails on a malformed variable even if the option is passed.
"""

from __future__ import annotations

import math
import ssl
from collections.abc import Mapping
from typing import Any

from infrahub_sdk import Config, InfrahubClient
from infrahub_sdk.config import ProxyMountsConfig
from infrahub_sdk.constants import InfrahubClientMode
from infrahub_sdk.exceptions import Error as SdkError
from infrahub_sdk.recorder import NoRecorder, RecorderType
from infrahub_sdk.schema import GenericSchemaAPI, NodeSchemaAPI, ProfileSchemaAPI, TemplateSchemaAPI
from infrahub_sdk.types import AsyncRequester, RequesterTransport
from pydantic import ValidationError
from pydantic_settings import BaseSettings, PydanticBaseSettingsSource

from ledger.core.errors import ConfigurationError
from ledger.infrahub.gateway import InfrahubSettings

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
        config = _ExplicitConfig(**build_sdk_options(settings, requester))
    except ValidationError as error:
        # The SDK's message is dropped, because it contains the token (G12).
        fields = ", ".join(str(problem["loc"][0]) for problem in error.errors() if problem["loc"])
        raise ConfigurationError(
            f"The Infrahub SDK rejected the settings of {settings.binding}: {fields or 'invalid combination'}.",
            next_action="correct the destination's settings",
        ) from None
    # The SDK would load the system's CA certificates for every client, although all requests go through our
    # transport. An empty context is cheap, and makes a request that bypasses the transport fail.
    config.set_ssl_context(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    return config


def build_sdk_options(settings: InfrahubSettings, requester: AsyncRequester) -> dict[str, Any]:
    """Return a value for every SDK option. The result contains the token, so never log it."""
    return {
        "address": settings.url,
        "api_token": settings.token.get_secret_value() if settings.token is not None else None,
        "username": None,
        "password": None,
        "default_branch": settings.branch,
        "default_branch_from_git": False,
        "timeout": math.ceil(settings.request_timeout),
        "retry_on_failure": False,
        "retry_delay": 5,
        "retry_max_delay": 60,
        "retry_status_codes": [],
        "max_retry_duration": 0,
        "rate_limit_retry_enabled": True,  # With 0 retries. Disabled, the SDK reports HTTP 429 as a GraphQL error.
        "rate_limit_max_retries": 0,
        "rate_limit_backoff_base": 0.5,
        "rate_limit_backoff_max": 60.0,
        "mode": InfrahubClientMode.DEFAULT,
        "update_group_context": False,
        "insert_tracker": False,
        "identifier": None,
        "echo_graphql_queries": False,
        "recorder": RecorderType.NONE,
        "custom_recorder": NoRecorder(),
        "transport": RequesterTransport.HTTPX,
        "proxy": None,
        "proxy_mounts": ProxyMountsConfig.model_construct(http=None, https=None),
        "tls_insecure": False,
        "tls_ca_file": None,
        "priority": None,
        "pagination_size": settings.page_size,
        "max_concurrent_execution": 1,
        "schema_converge_timeout": 60,
        "marketplace_url": "https://marketplace.invalid",
        "requester": requester,
        "sync_requester": None,
        "log": None,
    }
