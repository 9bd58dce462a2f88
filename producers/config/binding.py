"""The destination of a sync: address, branch and token, with infrahub-sync's precedence.

The address comes from ``INFRAHUB_ADDRESS``, then ``INFRAHUB_URL``, then the file. The branch comes from the file, then
``--branch``, then ``INFRAHUB_DEFAULT_BRANCH``, and defaults to ``main``. A ``--branch`` that contradicts the file is an
error, because it would be ignored.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from pydantic import SecretStr

from ledger.core.binding import DEFAULT_BRANCH, DestinationBinding, normalise_url
from ledger.core.errors import ConfigurationError, UsageError
from producers.config.model import SyncConfiguration
from producers.config.settings import expand_variables

ADDRESS_VARIABLES = ("INFRAHUB_ADDRESS", "INFRAHUB_URL")
TOKEN_VARIABLE = "INFRAHUB_API_TOKEN"  # noqa: S105  the variable's name, not a credential
BRANCH_VARIABLE = "INFRAHUB_DEFAULT_BRANCH"


def resolve_binding(
    config: SyncConfiguration,
    *,
    environ: Mapping[str, str],
    branch_flag: str | None = None,
    default: DestinationBinding | None = None,
) -> DestinationBinding:
    """Return the destination's normalised address and branch, without credentials.

    If neither the file nor the environment has an address, ``default`` supplies it and the default branch.

    Raises:
        ConfigurationError: The address is missing or invalid.
        UsageError: ``branch_flag`` contradicts the file.
    """
    settings = _expand_settings(config, ("url", "branch"), environ)
    has_address = "url" in settings or any(environ.get(variable) for variable in ADDRESS_VARIABLES)
    if default is not None and not has_address:
        url, default_branch = default.url, default.branch
    else:
        url, default_branch = _resolve_address(settings.get("url"), environ), DEFAULT_BRANCH
    branch = _resolve_branch(settings.get("branch"), branch_flag) or environ.get(BRANCH_VARIABLE) or default_branch
    return DestinationBinding(url=url, branch=branch)


def resolve_file_token(config: SyncConfiguration, *, environ: Mapping[str, str]) -> SecretStr | None:
    """Return the token in the file, or None. ``INFRAHUB_API_TOKEN`` is no fallback: it may be for another server."""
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
