"""Define the signal that ends a narrow pass before it has saved a plan."""


class WholePlanRequiredError(Exception):
    """A narrow plan does not suffice. The reason completes "Making a new plan, because"."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


def require(condition: object, reason: str) -> None:
    """Raise ``WholePlanRequiredError`` with a reason, unless a condition holds."""
    if not condition:
        raise WholePlanRequiredError(reason)
