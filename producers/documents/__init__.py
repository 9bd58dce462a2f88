"""Documents declare objects directly, as a list of operations, instead of through a source and a mapping.

``reader`` turns files into values that know their lines, ``object_files`` converts those of ``infrahubctl``, and
``parser`` checks them against the schema. ``compiler`` then applies the operations to a ``graph`` of the destination,
with the help of ``resolver``, ``matching``, ``scopes`` and ``copies``. ``planning`` checks ``tenants``, and plans the
result. ``snapshot`` goes the other way, from a destination to a document.

This operation makes sure that there is a device sw1 in the site ams::

    {"@type": "upsert", "object": "DcimDevice", "matchOn": ["name"], "scope": {"site": "ams"},
     "value": {"leaf": {"name": "sw1"}}}

Each item of ``value`` is an *entry*, and its key, here ``leaf``, is its *client id*, by which other entries refer to it
as ``#leaf``. The *match key* (``matchOn``) finds the entry's existing object, among those in the *scope*. A reconcile
also deletes the objects in its scope that no entry matches. ``docs/reference/documents.md`` has the whole format.
"""
