"""Create and review plans.

* ``inputs`` loads a sync's configuration and finds its destination.
* ``plans`` creates a plan from a configuration or a document.
* ``revert`` creates a plan that undoes a run.
* ``replan`` compares a saved plan with a fresh plan.
* ``review`` and ``review_pages`` load a plan so that a person can review it.
"""
