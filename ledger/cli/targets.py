"""The options that select an Infrahub server and branch.

These options are kept out of ``ledger.cli.options``, so that importing that module does not load the Infrahub client.
"""

from typing import Annotated

from ledger.app.destinations import Target
from ledger.cli.options import BranchOption, MovedConfigOption, OptionGroup, UrlOption


def _select_destination(url: UrlOption = None, branch: BranchOption = None) -> Target:
    return Target(url, branch)


def _select_destination_and_file(
    url: UrlOption = None, branch: BranchOption = None, config_file: MovedConfigOption = None
) -> Target:
    return Target(url, branch, config_file)


DestinationOptions = Annotated[Target, OptionGroup(_select_destination)]
DestinationAndFileOptions = Annotated[Target, OptionGroup(_select_destination_and_file)]
