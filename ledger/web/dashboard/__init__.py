"""The dashboard, which ``apply-ledger serve`` serves next to the API.

Pages are rendered with Jinja2 from the same data as the API. The pages work without JavaScript, which only adds
the chart, periodic refreshes and keyboard shortcuts.

To add a page:

1. Write a route that names its permission, such as ``CAN_READ``, and returns ``render(request, "name.html", ...)``.
   Keep filters in query parameters so that links can be shared.
2. Extend ``base.html``. Display untrusted text with the ``name`` or ``prose`` macro, and never mark it safe.
3. Pass field values to the template in a ``Maskable`` model, so that ``render`` can mask any secrets.
4. Protect each form with ``CSRF_CHECK``, and create the router with ``route_class=PageRoute``.

Any ``ApplyLedgerError`` that a route raises is rendered as an error page.
"""

from fastapi import APIRouter, Depends

from ledger.web.auth import authenticate_page
from ledger.web.dashboard import (
    commands,
    conflicts,
    drift,
    freezes,
    history,
    home,
    login,
    objects,
    reverts,
    reviews,
    runs,
)
from ledger.web.dashboard.rendering import load_frame

router = APIRouter()
router.include_router(login.router)
router.include_router(login.logout_router)
for _pages in (home, runs, reviews, reverts, commands, objects, conflicts, drift, history, freezes):
    router.include_router(_pages.router, dependencies=[Depends(authenticate_page), Depends(load_frame)])
