"""Decide which source owns each field of an object.

Start with ``rules``, which has a worked example and defines the terms. It builds on ``baseline``, ``choices`` and
``releases``. The other modules each cover one subject:

- ``reverts``, ``transfers`` and ``disputes`` apply a revert, a transfer and a resolved conflict to an object.
- ``unconfirmed`` reports the values that no source states any more.
- ``precedence`` validates and expands the setting that ranks the sources.
- ``field_history`` and ``link_ends`` track the schema's renames and relationships, as the log has recorded them.
- ``former_values`` finds the values that a row has supplied for a different object in the past.
"""
