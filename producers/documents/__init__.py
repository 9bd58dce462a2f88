"""Documents declare objects directly, as a list of operations, instead of through a source and a mapping.

``reader`` turns files into values that know their lines, ``object_files`` converts those of ``infrahubctl``, and
``parser`` checks them against the schema. ``compiler`` then applies the operations to a ``graph`` of the destination,
and ``producers.planner.document`` plans the result. ``snapshot`` goes the other way, from a destination to a document.
"""
