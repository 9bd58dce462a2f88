"""An HTTP client that uses the dashboard like a browser."""

import html
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import httpx

from ledger.app.tokens import Role
from tests.support.web.api import ORIGIN, Served

_HIDDEN = re.compile(r'<input type="hidden" name="([^"]+)" value="([^"]*)">')


def hidden_fields(page: str) -> dict[str, str]:
    """Return the hidden form fields of a page."""
    return {name: html.unescape(value) for name, value in _HIDDEN.findall(page)}


@dataclass
class Visitor:
    """A dashboard user with a cookie jar."""

    client: httpx.AsyncClient

    async def get(self, path: str, **options: Any) -> httpx.Response:
        """Request a page."""
        return await self.client.get(path, **options)

    async def get_fragment(self, path: str) -> httpx.Response:
        """Request a fragment, as htmx does."""
        return await self.client.get(path, headers={"HX-Request": "true"})

    async def send(self, path: str, fields: Mapping[str, str | list[str]], *, origin: str = ORIGIN) -> httpx.Response:
        """Submit a form with a browser's headers."""
        headers = {"Origin": origin, "Sec-Fetch-Site": "same-origin" if origin == ORIGIN else "cross-site"}
        return await self.client.post(path, data=fields, headers=headers)

    async def form(self, page: str) -> dict[str, str]:
        """Load a page and return its hidden form fields."""
        return hidden_fields((await self.get(page)).text)

    async def log_in(self, token: str, target: str = "/") -> httpx.Response:
        """Log in with a token."""
        return await self.send("/login", {"token": token, "next": target})


@asynccontextmanager
async def visitor(site: Served, role: Role | None, *, origin: str = ORIGIN) -> AsyncIterator[Visitor]:
    """Yield a user who is logged in with ``role``, or anonymous."""
    transport = httpx.ASGITransport(app=site.app, raise_app_exceptions=False)
    async with httpx.AsyncClient(transport=transport, base_url=origin) as client:
        user = Visitor(client)
        if role is not None:
            response = await user.log_in(site.tokens[role])
            assert response.status_code == 303, response.text
        yield user
