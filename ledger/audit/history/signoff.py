"""Define how the history presents a person's decision, such as an approval: who decided, when and why."""

from datetime import datetime

from pydantic import Field

from ledger.core.models import View
from ledger.core.principal import Principal


class Signoff(View):
    """A decision: to approve, accept or resume a run, to keep an edit, or to resolve a conflict."""

    principal: Principal
    actor: str = Field(
        description="The name of the person or program that made the decision. See `principal` for details."
    )
    reason: str
    at: datetime
