"""Process the settings of a source or destination.

This module hides credentials, replaces each ``${NAME}`` with that environment variable, and determines the address and
branch of the Infrahub server.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any
from urllib.parse import quote_plus

from pydantic import SecretStr

from ledger.core.binding import DEFAULT_BRANCH, DestinationBinding, normalise_url
from ledger.core.errors import ConfigurationError, UsageError
from producers.config.model import SyncConfiguration

_SECRET_NAME = re.compile(r"auth|authorization|headers|.*(token|password|secret|api[-_]?key)", re.IGNORECASE)
"""The names of settings that hold credentials. Their values are never stored or shown (G12)."""

_PUBLIC_PREFIX = re.compile(r"^((Bearer|Token|Basic|Api-Key|Key) +)?(nbt_\w+\.)?", re.IGNORECASE)
"""The start of a credential that is not secret: a scheme, and the key of a NetBox token."""

_PUBLIC_HEADER = re.compile(
    r"""
    (accept|content-type):(application|text|\*)/.+  # A media type.
    | [^:]*version:v?[0-9.-]{1,10}  # A version number or a date.
    | [^:]+:.{1,2}  # Too short to be a credential.
    """,
    re.IGNORECASE | re.VERBOSE,
)
"""The headers, as ``name:value``, that cannot be credentials. A name alone proves nothing (G12)."""

_VARIABLE = re.compile(r"\$\{([A-Za-z_][A-Za-z0-9_]*)\}")

ADDRESS_VARIABLES = ("INFRAHUB_ADDRESS", "INFRAHUB_URL")
TOKEN_VARIABLE = "INFRAHUB_API_TOKEN"  # noqa: S105  the variable's name, not a credential
BRANCH_VARIABLE = "INFRAHUB_DEFAULT_BRANCH"


def find_secret_settings(settings: Mapping[str, Any]) -> set[str]:
    """Return the names of the settings that are credentials. A proxy's URL counts if it has user info."""
    names = {name for name in settings if _SECRET_NAME.fullmatch(str(name))}
    if "@" in str(reveal(settings.get("proxy"))):
        names.add("proxy")
    return names


def protect_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings with each credential wrapped in ``SecretStr``, also inside tables and lists."""
    secrets = find_secret_settings(settings)
    return {name: _protect(value, is_secret=name in secrets) for name, value in settings.items()}


def _protect(value: Any, *, is_secret: bool) -> Any:
    if isinstance(value, Mapping):
        if not is_secret:
            return protect_settings(value)
        return {name: _protect(item, is_secret=True) for name, item in value.items()}
    if isinstance(value, list):
        return [_protect(item, is_secret=is_secret) for item in value]
    return SecretStr(str(value)) if is_secret and not isinstance(value, SecretStr | None) else value


def omit_public_headers(settings: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the settings without the ``headers`` that need neither hiding nor a warning, such as an API version."""
    headers = settings.get("headers")
    if not isinstance(headers, Mapping):
        return settings
    kept = {name: value for name, value in headers.items() if not _PUBLIC_HEADER.fullmatch(f"{name}:{reveal(value)}")}
    return {**settings, "headers": kept}


def list_secrets(settings: Mapping[str, Any]) -> set[str]:
    """Return the credentials in settings as text, also without a scheme such as ``Bearer`` or a NetBox key prefix."""
    secrets = {secret.strip() for secret in _reveal_secrets(protect_settings(settings))}
    return (secrets | {_PUBLIC_PREFIX.sub("", secret) for secret in secrets}) - {""}


def redact_secrets(text: str, secrets: Iterable[str]) -> str:
    """Return a text with ``***`` in place of each secret, also where it quotes the query of a request."""
    spellings = set()
    for secret in secrets:
        spellings |= {secret, quote_plus(secret, errors="replace")}
    for spelling in sorted(spellings, key=len, reverse=True):  # A short secret may be part of a longer secret.
        text = text.replace(spelling, "***")
    return text


def reveal(value: Any) -> Any:
    """Return a credential as plain text, and any other value as it is."""
    return value.get_secret_value() if isinstance(value, SecretStr) else value


def has_literal_secret(value: Any) -> bool:
    """Return whether a protected setting holds a credential itself, rather than a ``${NAME}`` reference."""
    return any(not _VARIABLE.search(secret) for secret in _reveal_secrets(value))


def _reveal_secrets(value: Any) -> Iterator[str]:
    if isinstance(value, SecretStr):
        yield value.get_secret_value()
    elif isinstance(value, Mapping):
        yield from _reveal_secrets(list(value.values()))
    elif isinstance(value, list):
        for item in value:
            yield from _reveal_secrets(item)


def expand_variables(settings: Mapping[str, Any], environ: Mapping[str, str]) -> dict[str, Any]:
    """Return the settings with each ``${NAME}`` replaced by its environment variable.

    Raises:
        ConfigurationError: A variable is not set.
    """
    return {name: _expand(name, value, environ) for name, value in settings.items()}


def _expand(name: str, value: Any, environ: Mapping[str, str]) -> Any:
    if isinstance(value, SecretStr):
        return SecretStr(_expand(name, value.get_secret_value(), environ))
    if isinstance(value, Mapping):
        return {key: _expand(f"{name}.{key}", item, environ) for key, item in value.items()}
    if isinstance(value, list):
        return [_expand(name, item, environ) for item in value]
    if not isinstance(value, str):
        return value

    def substitute(match: re.Match[str]) -> str:
        variable = match.group(1)
        if variable not in environ:
            raise ConfigurationError(
                f"The setting {name!r} refers to the environment variable {variable}, which is not set.",
                next_action=f"set {variable} or write the value into the file",
            )
        return environ[variable]

    return _VARIABLE.sub(substitute, value)


# The destination's address, branch and token


def resolve_binding(
    config: SyncConfiguration,
    *,
    environ: Mapping[str, str],
    branch_flag: str | None = None,
    default: DestinationBinding | None = None,
) -> DestinationBinding:
    """Return the destination's normalised address and branch, without credentials.

    The precedence is as in infrahub-sync. The address comes from ``INFRAHUB_ADDRESS``, then ``INFRAHUB_URL``, then
    the file. The branch comes from the file, then ``--branch``, then ``INFRAHUB_DEFAULT_BRANCH``, and is otherwise
    ``main``.

    If neither the file nor the environment has an address, ``default`` supplies it and the default branch.

    Raises:
        ConfigurationError: The address is missing or invalid.
        UsageError: ``branch_flag`` contradicts the file.
    """
    settings = _expand_settings(config, ("url", "branch"), environ)
    is_in_file = bool(str(settings.get("url") or "").strip())
    has_address = is_in_file or any(environ.get(variable) for variable in ADDRESS_VARIABLES)
    if default is not None and not has_address:
        url, default_branch = default.url, default.branch
    else:
        url, default_branch = _resolve_address(settings.get("url"), environ), DEFAULT_BRANCH
    branch = _resolve_branch(settings.get("branch"), branch_flag) or environ.get(BRANCH_VARIABLE) or default_branch
    return DestinationBinding(url=url, branch=branch)


def resolve_file_token(config: SyncConfiguration, *, environ: Mapping[str, str]) -> SecretStr | None:
    """Return the token in the file, or None. ``INFRAHUB_API_TOKEN`` is not used: it may be for another server."""
    token = _expand_settings(config, ("token",), environ).get("token")
    return token if isinstance(token, SecretStr) else None


def _expand_settings(config: SyncConfiguration, names: Collection[str], environ: Mapping[str, str]) -> dict[str, Any]:
    """Return some settings of the destination. The others may refer to variables that are not set."""
    settings = {name: value for name, value in config.destination.settings.items() if name in names}
    return expand_variables(settings, environ)


def _resolve_address(from_file: object, environ: Mapping[str, str]) -> str:
    for variable in ADDRESS_VARIABLES:
        if environ.get(variable):
            return normalise_url(environ[variable])
    if isinstance(from_file, str) and from_file.strip():
        return normalise_url(from_file)
    raise ConfigurationError(
        "No Infrahub address is configured.",
        next_action=f"set {ADDRESS_VARIABLES[0]} or destination.settings.url in the sync's file",
    )


def _resolve_branch(from_file: object, flag: str | None) -> str | None:
    if from_file is None:
        return flag
    if not isinstance(from_file, str) or not from_file.strip():
        raise ConfigurationError(
            "The setting destination.settings.branch is not a branch name.",
            next_action="correct the branch in the file or leave it out",
        )
    if flag is not None and flag != from_file:
        raise UsageError(
            f"--branch is {flag!r}, but the configuration file sets the branch to {from_file!r}.",
            next_action="omit --branch, or remove the branch from the file",
        )
    return from_file
