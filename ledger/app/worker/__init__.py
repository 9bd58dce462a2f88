"""The worker process, ``apply-ledger work``. Start with ``service``, which assembles its components."""
