"""Create and review plans.

* ``inputs`` loads a sync's configuration and finds its destination.
* ``plans`` creates a plan from a sync's configuration, or from a document that lists the desired objects.
* ``revert`` creates a plan that undoes a run. ``revert_selection`` finds the changes that a ``revert_filter`` selects,
  and ``revert_offers`` suggests such filters.
* ``replan`` compares a saved plan with a fresh plan.
* ``review`` and ``review_pages`` load a plan so that a person can review it.
"""
