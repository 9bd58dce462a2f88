"""Word an error for a page, whose reader has a form, and neither a command line nor an API client."""

from collections.abc import Mapping

from starlette.exceptions import HTTPException

from ledger.core.errors import ApplyLedgerError, Finding
from ledger.database.errors import DecisionForbiddenError, LedgerUnavailableError, StoreError
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.plan.errors import DeletesNotAllowedError, StalePlanError
from ledger.web.problems import ProblemDetails, build_problem

_ADVICE_BY_CODE: Mapping[str, str] = {
    DecisionForbiddenError.code: "ask an approver who may make this decision",
    DeletesNotAllowedError.code: "review the deletes, and tick “Allow deletes” when you submit or resume the run",
    StalePlanError.code: "sync again, or create a new plan",
}
"""The advice for all errors with a code. A finding that a run has recorded has only its code to go by.

A run's page shows this advice too, so it must not assume that the page has a form.
"""

_TITLES_BY_CLASS: Mapping[type[ApplyLedgerError], str] = {
    LedgerUnavailableError: "The ledger cannot be reached",
    DestinationUnavailableError: "Infrahub is not available",
    DestinationReadError: "Infrahub cannot be read",
    StoreError: "The ledger’s database has reported an error",
}
"""The headings that name the system that failed. A class comes before its base classes."""

_TITLES_BY_STATUS = {
    403: "Permission denied",
    404: "Not found",
    409: "Refused",
    422: "Invalid request",
    429: "Too many requests",
    500: "Server error",
    503: "Not possible at the moment",
}


def build_page_problem(exception: Exception) -> ProblemDetails:
    """Describe any exception, with the advice that suits a page."""
    problem = build_problem(exception)
    if isinstance(exception, ApplyLedgerError) and exception.page_advice:
        advice = exception.page_advice
    elif isinstance(exception, HTTPException) and problem.status in (404, 405):
        advice = "go to the overview, or use the search"
    else:
        advice = _ADVICE_BY_CODE.get(problem.code, problem.next_action)
    return problem.model_copy(update={"next_action": advice, "title": _choose_title(exception, problem)})


def get_page_advice(finding: Finding) -> str:
    """Return the next action of a finding, as a page words it."""
    return _ADVICE_BY_CODE.get(finding.code, finding.next_action)


def _choose_title(exception: Exception, problem: ProblemDetails) -> str:
    if problem.status >= 500:
        for error_class, title in _TITLES_BY_CLASS.items():
            if isinstance(exception, error_class):
                return title
    return _TITLES_BY_STATUS.get(problem.status, problem.title)
