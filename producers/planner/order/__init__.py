"""Put the writes and deletes of a plan in an order that Infrahub accepts. Start with ``changes``.

``dependencies`` finds what each write waits for, among the ``links`` and the ``unique`` values. ``prune`` chooses a
sync's deletes, and ``deletes`` orders them. ``graph`` assigns the ``tiers``, and breaks cycles with ``steps``.
``template_order`` delays creates from templates, and ``needs`` records which changes cannot be applied apart.
"""
