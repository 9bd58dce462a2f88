"""Draft the creates and updates of a plan. Start with ``diff``.

``diff`` finds the fields that differ, and ``operations`` puts them in the plan's format. ``checks`` and ``templates``
report what Infrahub would refuse. ``preconditions`` finds what each write waits for, among the ``links`` and the
``unique`` values.
"""
