"""The Infrahub client.

A request goes from ``reader`` or ``write_surface`` through ``gateway`` (retries, redaction) and infrahub-sdk to
``transport`` (connection, lease check). ``classification`` decides what the response proves.
"""
