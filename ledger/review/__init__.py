"""Presentation of a saved plan, so that a person can review the changes before they are applied.

``render`` produces terminal output and Markdown, and ``document`` produces JSON. ``listing`` supplies the list of
changes for the dashboard and the HTTP API. In this package, a *resource* is one object in a plan.
"""
