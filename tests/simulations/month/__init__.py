"""A simulated month of five sources and one person, for ``test_month.py``.

``invariants``
    What must be true. Read this first.
``history``, ``nodes``, ``sheet``, ``grace``, ``supplies``
    The facts by which the invariants judge. ``tests.support.entered_values`` has those about what people entered.
``model``
    The network as it really is, and what each source says about it. It knows nothing of the product.
``servers``
    The sources' APIs, the sync configurations, and Infrahub.
``actions``
    What can happen on a day.
``stories``
    The days with several steps, which chance would rarely put in the right order.
``person``
    The operator, who uses only the product's commands.
``delivery``
    How a source's rows reach Infrahub. This is the only module that knows about schedules.
``database``
    The outages of PostgreSQL.
``reports``
    What the product shows, in the terms of the invariants.
``verdicts``
    The facts by which the reason for each removal is checked.
``simulation``
    The loop that puts these together.
``reviewer``
    The person who merges and closes Proposed Changes in Infrahub.
``proposals``
    The same loop with delivery by Proposed Change, and the invariants that this adds.
``audit``
    The comparison of ``history`` with what the sandbox has written, at the end of the month.
``copies``
    The same for ``replay --state``, and for a copy that the example consumer builds from the change feed.
"""

import pytest

pytest.register_assert_rewrite(
    "tests.simulations.month.audit", "tests.simulations.month.copies", "tests.simulations.month.proposals"
)
