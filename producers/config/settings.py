"""Settings of a source or destination in a configuration file: credentials and ``${NAME}`` references."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from pydantic import SecretStr

from ledger.core.errors import ConfigurationError

SECRET_SETTINGS = frozenset({"token", "password", "api_token", "api_key", "secret"})
"""The names of settings that hold credentials. Their values are never stored or shown (G12)."""

_VARIABLE = re.compile(r"\$\{([A-Za-z_][A-Za-z0-9_]*)\}")


def find_secret_settings(settings: Mapping[str, Any]) -> set[str]:
    """Return the names of the settings that are credentials."""
    return {name for name in settings if str(name).lower() in SECRET_SETTINGS}


def protect_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings with each credential wrapped in ``SecretStr``."""
    secrets = find_secret_settings(settings)
    return {name: SecretStr(str(value)) if name in secrets else value for name, value in settings.items()}


def expand_variables(settings: Mapping[str, Any], environ: Mapping[str, str]) -> dict[str, Any]:
    """Return the settings with each ``${NAME}`` replaced by its environment variable.

    Raises:
        ConfigurationError: A variable is not set.
    """
    return {name: _expand(name, value, environ) for name, value in settings.items()}


def _expand(name: str, value: Any, environ: Mapping[str, str]) -> Any:
    if isinstance(value, SecretStr):
        return SecretStr(_expand(name, value.get_secret_value(), environ))
    if not isinstance(value, str):
        return value

    def substitute(match: re.Match[str]) -> str:
        variable = match.group(1)
        if variable not in environ:
            raise ConfigurationError(
                f"The setting {name!r} refers to the environment variable {variable}, which is not set.",
                checked=f"the setting {name!r}",
                expected=f"the environment variable {variable} that it refers to",
                found="it is not set",
                next_action=f"set {variable} or write the value into the file",
            )
        return environ[variable]

    return _VARIABLE.sub(substitute, value)
