"""Query and verify the ledger.

The ``history`` package reports who wrote what and when, ``integrity`` detects tampering, and ``report`` combines both
in the audit report. The ``drift`` package compares the ledger with Infrahub, to find manual edits.
"""
