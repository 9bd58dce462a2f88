"""The web dashboard, served by ``apply-ledger serve`` next to the API.

Pages are rendered with Jinja2 from the same read models as the API. They work without JavaScript, which only adds live
updates, charts and keyboard shortcuts.

To add a page:

1. Write a route in ``pages/`` that returns ``renderer.render(request, "name.html", title=...)``. Keep filters in
   query parameters so that links can be shared. Pass ``fragment`` if htmx reloads part of the page.
2. Add it to ``ROUTERS``, ``PAGE_PERMISSIONS`` and, if needed, ``NAVIGATION``.
3. Extend ``base.html``. Display untrusted text with the ``name`` or ``prose`` macro, and never mark it safe.
4. Protect each form with ``CsrfCheck``.

Any ``ApplyLedgerError`` that a route raises is rendered as an error page.
"""
