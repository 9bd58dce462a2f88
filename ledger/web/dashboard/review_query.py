"""The query parameters of a review page."""

from typing import Literal

from pydantic import Field

from ledger.app.planning.review_pages import ReviewFilter
from ledger.web.dashboard.rendering import PageQuery
from ledger.web.parameters import RunName


class ReviewQuery(ReviewFilter, PageQuery):
    """Filters of the list of changes, and its grouping.

    ``decided`` is the run whose changes the user has just approved or rejected. The page's links do not repeat it.
    """

    group: Literal["ticket"] | None = None
    decided: RunName | None = Field(default=None, exclude=True)
