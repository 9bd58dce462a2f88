"""Define the proxy and TLS settings for connecting to a server.

Every command loads these settings, so this module avoids the cost of importing an HTTP client.
"""

import os
from pathlib import Path
from typing import Self

from pydantic import AliasChoices, BaseModel, ConfigDict, Field, SecretStr, ValidationInfo, field_validator

FILE_SETTINGS = ("ca_file", "cert_file", "key_file")


class ConnectionSettings(BaseModel):
    """The settings that a destination and an HTTP source share. None leaves a setting to the environment.

    Attributes:
        proxy: The URL of a forward proxy, which can hold a password, or ``"none"``.
        ca_file: The authorities that may sign the server's certificate, instead of the system's.
        cert_file: The client's certificate.
        key_file: The client's private key, if it is not in ``cert_file``.
        verify_tls: Whether the server's certificate is checked. infrahub-sync calls it ``verify_ssl``.
    """

    model_config = ConfigDict(frozen=True, hide_input_in_errors=True)

    proxy: SecretStr | None = None
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    verify_tls: bool | None = Field(default=None, validation_alias=AliasChoices("verify_tls", "verify_ssl"))

    @field_validator("key_file")
    @classmethod
    def _require_certificate(cls, key_file: Path | None, info: ValidationInfo) -> Path | None:
        if key_file is not None and info.data.get("cert_file") is None:
            raise ValueError("key_file requires cert_file")
        return key_file

    def resolve_paths(self, folder: Path) -> Self:
        """Return the settings with their relative paths starting at ``folder``."""
        paths = {name: folder / os.path.expanduser(path) for name in FILE_SETTINGS if (path := getattr(self, name))}
        return self.model_copy(update=paths)
