"""Divide a finished plan into what is applied now, what is held, and what is skipped. Start with ``division``.

``guards`` find reasons to hold a change. ``earlier_changes``, ``retries`` and ``proposals`` allow for what became of
earlier passes, ``selection`` applies ``--only``, and ``parts`` builds the safe and the held plan.
"""
