"""Generate the configuration of a sync from the source's rows and Infrahub's schema, for ``apply-ledger init``.

The package also generates a *schema extension*, which is a schema file with the kinds and fields that Infrahub lacks.
It never writes to the source or to Infrahub.

Start reading at ``pipeline``, which calls the stages in order. The files in ``data`` list synonyms and describe NetBox
and Nautobot. ``catalog`` defines the format of those files.

The package uses these terms:

* A *table* is a set of rows from one endpoint that describe one type of object, such as the LAGs among the interfaces.
* A *column* is a named value in the rows of a table. A *link* is a column that refers to other objects, the *peers*.
* A *field* is an attribute or a relationship of a kind in Infrahub.
* An *entry* is the part of the configuration that maps one table to one kind.
* An *enrichment* is a table that describes objects which already exist in Infrahub. Its entry only updates them.
* A *placeholder* is an object that the source does not have. It is created only to fill a mandatory relationship.
* *Duplicates* are rows that have the same value for one of the schema's keys. To *qualify* their names is to make the
  names unique, for example by adding the site.
"""
