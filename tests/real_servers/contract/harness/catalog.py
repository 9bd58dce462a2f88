"""All cases: importing this module registers them."""

import importlib
import pkgutil

from tests.real_servers.contract import cases
from tests.real_servers.contract.harness.case import CASES

__all__ = ["CASES"]

for module in pkgutil.iter_modules(cases.__path__):
    importlib.import_module(f"{cases.__name__}.{module.name}")
