"""Put the writes and deletes of a plan in an order that Infrahub accepts.

* ``changes`` is the entry point, so start reading there.
* ``graph`` builds the dependency graph of the operations.
* ``tiers`` sorts the graph into tiers, which are groups of operations that run one group after another.
* ``steps`` adds extra operations that break dependency cycles.
* ``template_order`` ensures that a template is updated before objects are created from it.
* ``dependencies`` records which changes cannot be applied without other changes.
"""
