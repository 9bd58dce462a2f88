"""Load a schema extension into a running sandbox, with the token in INFRAHUB_API_TOKEN.

`infrahubctl schema load` does the same, but needs an extra that `make sandbox` does not install.
"""

import argparse
import os
import sys
from pathlib import Path

import httpx

from ledger.core.errors import ConfigurationError
from producers.config_loader import read_yaml_document


def load_extension(url: str, path: Path, token: str) -> None:
    """Send a schema file to a sandbox.

    Raises:
        ConfigurationError: The file cannot be read, or the sandbox does not take it.
    """
    body = {"schemas": [read_yaml_document(path)]}
    headers = {"X-INFRAHUB-KEY": token}
    try:
        response = httpx.post(f"{url}/api/schema/load", json=body, headers=headers, timeout=120, trust_env=False)
    except httpx.HTTPError:
        raise ConfigurationError(f"No sandbox answers at {url}.", next_action="start it with `make sandbox`") from None
    if response.status_code == httpx.codes.UNAUTHORIZED:
        raise ConfigurationError("The sandbox refuses the token.", next_action="paste the export line that it printed")
    if not response.is_success:
        raise ConfigurationError(f"{path} was not loaded: {response.text}", next_action="correct the file")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m scripts.servers.sandbox.load", description=__doc__)
    parser.add_argument("url")
    parser.add_argument("file", type=Path)
    arguments = parser.parse_args()
    try:
        load_extension(arguments.url, arguments.file, os.environ.get("INFRAHUB_API_TOKEN", "").strip())
    except ConfigurationError as error:
        sys.exit(str(error))
    print(f"Loaded {arguments.file}. The sandbox has kept its data.")


if __name__ == "__main__":
    main()
