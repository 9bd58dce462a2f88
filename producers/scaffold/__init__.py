"""Scaffolding writes the first configuration of a sync, and a schema extension, from the source's rows and the schema.

It only reads. Start with ``pipeline``, which calls the stages in order. What it knows about names, NetBox and Nautobot
is in the files of ``data``, whose format is in ``catalog``.

table
    The rows of an endpoint that describe one sort of object, such as the LAGs among the interfaces.
column, field
    A value in the rows of a table, and an attribute or relationship of a kind. A *link* is a column that holds peers.
enrichment
    Rows that describe objects which Infrahub already has. Their entry only updates.
placeholder
    An object that the source does not have, and that only exists because the schema requires a peer.
duplicates
    Rows that have the same value for one of the schema's keys. *Qualifying* their names tells them apart.
"""
