"""A configuration that names its destination itself, in place of the environment."""

import json

from tests.support.harness.cli import CONFIGURATION, TOKEN, CommandLine

NO_ENVIRONMENT = {"INFRAHUB_ADDRESS": "", "INFRAHUB_API_TOKEN": "", "INFRAHUB_DEFAULT_BRANCH": ""}


def write_destination_into_file(cli: CommandLine) -> None:
    settings = json.dumps({"url": cli.sandbox.url, "token": TOKEN, "branch": cli.branch})
    (cli.folder / "config.yml").write_text(CONFIGURATION.replace("infrahub\n", f"infrahub\n  settings: {settings}\n"))
