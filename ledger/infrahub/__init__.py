"""This package is the client that reads from and writes to Infrahub.

- ``reader`` reads objects, and ``destination`` writes the operations of a plan.
- ``gateway`` sends the requests of both modules. It manages the connection, retries requests and removes secrets from
  error messages. During a run, it also checks that this process still has the lease (the exclusive right to write).
- ``responses`` classifies each response, for example as a confirmed write.

This package uses infrahub-sdk only to send mutations and to download the schema.
"""
