"""A simulated month of three sources and one person, for ``test_month.py``.

``model``
    The network as it really is, and what each source says about it. It knows nothing of the product.
``servers``
    The sources' APIs, the sync configurations, and Infrahub.
``actions``
    What can happen on a day.
``person``
    The operator, who uses only what the HTTP API offers.
``delivery``
    How a source's rows reach Infrahub. This is the only module that knows about schedules.
``checks``
    The invariants.
``simulation``
    The loop that puts these together.
``reviewer``
    The person who merges and closes Proposed Changes in Infrahub.
``proposals``
    The same loop with delivery by Proposed Change, and the invariants that this adds.
"""

import pytest

pytest.register_assert_rewrite("tests.schedules.month.checks", "tests.schedules.month.proposals")
