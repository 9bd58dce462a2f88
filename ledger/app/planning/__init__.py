"""Creating and reviewing plans.

``plans`` plans one of the ``inputs``, ``revert`` plans the undoing of a run, and ``replan`` checks a plan against a
fresh one. ``review`` and ``review_pages`` read a plan for a person.
"""
