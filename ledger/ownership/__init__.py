"""Decide which source owns each field of an object.

Start with ``rules``, which has a worked example and defines the terms. It builds on ``baseline``, ``choices`` and
``releases``. The other modules each cover one subject:

- ``origins`` decides whether a person has entered a value.
- ``retired_documents`` finds the values that count as entered because their document was retired.
- ``reverts`` restores ownership when a run is reverted.
- ``transfers`` moves ownership from one source to another.
- ``disputes`` records a person's choice between conflicting values.
- ``unconfirmed`` reports the values that no source supplies any more.
- ``precedence`` validates and expands the setting that ranks the sources.
- ``field_history`` and ``link_ends`` track the renames and relationships in Infrahub's schema.
- ``partial`` loads only the ownership that a plan can use.
- ``former_values`` detects an outdated row, such as a row that gives a new switch the old switch's serial number.
"""
