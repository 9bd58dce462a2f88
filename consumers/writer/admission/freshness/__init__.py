"""Check that nobody has edited a plan's affected data in Infrahub since planning (ADR 0008).

A plan that passes this check is called *fresh*.

- ``monitor`` decides when to check, and ``expiry`` how long a check lasts.
- ``writes`` checks the creates and updates.
- ``deletes`` checks the deletes.
- ``names`` finds objects whose name in Infrahub differs from the name in the plan, so that an approver can be warned.
"""
