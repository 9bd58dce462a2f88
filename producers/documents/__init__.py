"""Make plans from *documents*: files that declare Infrahub objects directly, without a source or a mapping.

A document is a list of operations. This operation ensures that the device sw1 exists in the site ams::

    {"@type": "upsert", "object": "DcimDevice", "matchOn": ["name"], "scope": {"site": "ams"},
     "value": {"leaf": {"name": "sw1"}}}

- Each item of ``value`` is an *entry*, which describes one object.
- The name of an entry, here ``leaf``, is its *client id*. Other entries can refer to this entry as ``#leaf``.
- The *match key* (``matchOn``) lists the fields that are used to search for an existing object.
- The *scope* limits that search, here to the devices in ams.

A ``reconcile`` operation works like an ``upsert``, but also deletes the unlisted objects in its scope.
``docs/reference/documents.md`` describes the whole format.

A document is processed in these steps:

1. ``reader`` loads the files, and records line numbers for error messages.
2. ``object_files`` converts any files in the format of ``infrahubctl`` to operations.
3. ``parser`` checks the operations against the schema.
4. ``compiler`` applies the operations to an in-memory model of Infrahub's objects, which ``graph`` provides. The
   modules ``resolver``, ``matching``, ``scopes`` and ``copies`` support this step.
5. ``planning`` checks tenant isolation with ``tenants``, and turns the result into a plan.

``snapshot`` does the reverse: it exports Infrahub's objects as a document.
"""
