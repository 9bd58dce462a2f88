"""The Infrahub client.

A request goes from ``reader`` or ``write_surface`` through ``gateway`` (retries, redaction) to ``transport``
(connection, lease check). ``classification`` decides what the response proves. infrahub-sdk downloads the schema.
"""
