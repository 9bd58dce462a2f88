"""Find the node that each row of a sync describes.

``references`` turns the extracted records into rows, with the help of ``identities`` and ``peers``.
``duplicate_resolution`` and ``duplicates`` deal with rows that share an identity. ``matcher`` then pairs rows with
nodes, with the help of ``row_ids`` and ``renames``. On a branch, ``missing_nodes`` skips the rows whose objects it
lacks.

``enrichment`` finds the nodes of ``update_only`` rows, and ``declared`` those of a document or a revert. ``skipped``
says what follows for other objects when a row is left out.
"""
