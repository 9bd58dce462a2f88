"""Decide which objects a plan deletes, and which other changes depend on each delete.

Start reading with ``prune``, which chooses the objects that a sync deletes. ``grace`` postpones deletes until their
grace period ends. ``plan`` puts the deletes in order, and finds the deletes that are blocked by other objects.

Three modules keep an object intact until it is actually deleted:

* ``containment`` keeps the object's parts, such as the ports of a device.
* ``unlinks`` keeps the links that point to the object.
* ``excluded`` keeps those links when a filter has excluded the object's row.
"""
