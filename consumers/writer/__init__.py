"""The writer, which applies committed plans to a destination and records every outcome in the ledger.

A command passes through these modules in order: ``worker`` waits for it, ``writer`` claims the ``lease``, ``run``
takes the plan through ``admission``, and ``apply`` sends its operations and appends their outcomes to the ``log``.
"""
