"""Decide which objects a plan deletes, and which other changes depend on each delete.

Start reading with ``prune``, which chooses the objects that a sync deletes. ``screening`` gives the reasons not to
choose an object, and ``grace`` postpones deletes until their grace period ends. ``plan`` puts the deletes in order, and
finds the deletes that are blocked by other objects. ``blocked`` finds what stays because of those.

Three modules keep an object intact until it is actually deleted:

* ``spared`` keeps the object's parts, such as the ports of a device, if the plan has no delete of the object.
* ``containment`` keeps them if the plan has that delete, but it waits or was rejected.
* ``unlinks`` keeps the links that point to the object.

``surroundings`` finds what must be read again if a delete was planned from the caches.
"""
