"""Put the writes and deletes of a plan in an order that Infrahub accepts. Start with ``changes``.

``graph`` assigns the ``tiers``, and breaks cycles with ``steps``. ``template_order`` delays creates from templates, and
``dependencies`` records which changes cannot be applied apart.
"""
