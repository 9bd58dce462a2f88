"""Drafts the creates and updates of a plan. Start reading at ``diff``.

``diff`` finds the fields that differ between the source and Infrahub. ``operations`` converts the differences to the
plan's format. ``checks`` and ``templates`` report writes that Infrahub would refuse. ``preconditions`` finds the writes
that must wait until another object gives up a link or a unique value. The modules ``links`` and ``unique`` track those
links and values.
"""
