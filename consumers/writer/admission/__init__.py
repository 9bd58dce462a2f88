"""Decide whether a committed plan starts, waits for a person or is refused. This step is called admission.

``checks`` runs all the checks, including these:

- ``staleness`` checks that the source has not applied a newer plan.
- ``new_look_alikes`` checks that no other source has since written an object that the plan may duplicate.
- ``ownership`` checks that the plan respects the values that other sources own.
- ``freshness`` checks that the affected data has not changed since planning. This check is repeated during the run.

If the plan passes, ``approval`` decides whether it must wait for a person.
"""
