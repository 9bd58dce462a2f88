"""The ``apply-ledger`` command-line interface.

Each command parses its options, calls the application layer (``ledger.app``) and prints the result. The module ``main``
lists all commands.
"""
