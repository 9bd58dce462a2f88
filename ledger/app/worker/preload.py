"""Prepare what every pass needs, once, in the server from which passes are forked. Importing this module does that.

None of this depends on the settings, the ledger or Infrahub. Other processes prepare these things on first use.
"""

from ledger.app.producer_backend.interface import SourceStatus
from ledger.app.runs.submit import Receipt
from ledger.database.queries import load_queries
from ledger.lifecycle.proposals import Backlog
from ledger.lifecycle.run import Run

load_queries()
for _view in (Backlog, Receipt, Run, SourceStatus):
    _view.model_rebuild()
