"""The worker process, which is started by ``apply-ledger work``.

Read the ``service`` module first. It assembles the worker's components.
"""
