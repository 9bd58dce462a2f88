"""Mask the results of the routes that a reader may call."""

import inspect
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any

from fastapi.routing import APIRoute

from ledger.app.tokens import Caller
from ledger.plan.masking import mask_result
from ledger.web.auth import (
    CurrentCaller,
)


class ReaderRoute(APIRoute):
    """A route that the role ``reader`` may call. Its result is masked unless the caller may also read the history."""

    def __init__(self, path: str, endpoint: Callable[..., Awaitable[Any]], **options: Any) -> None:
        super().__init__(path, _mask_for_readers(endpoint), **options)


def _mask_for_readers(endpoint: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    signature = inspect.signature(endpoint, eval_str=True)
    if "viewer" in signature.parameters:  # Including a router can build its routes again.
        return endpoint

    @wraps(endpoint)
    async def call(viewer: Caller, **arguments: Any) -> Any:
        result = await endpoint(**arguments)
        return result if viewer.can_read_events else mask_result(result)

    # FastAPI supplies the parameters that it finds in the signature.
    viewer = inspect.Parameter("viewer", inspect.Parameter.KEYWORD_ONLY, annotation=CurrentCaller)
    vars(call)["__signature__"] = signature.replace(parameters=[*signature.parameters.values(), viewer])
    return call
