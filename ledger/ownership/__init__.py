"""Which source owns each field.

``rules`` decides that, for the planner, the writer and the projections alike. ``precedence`` spells out which source
wins, and ``field_history`` follows the fields that are renamed in the schema. ``baseline`` has the values from
which a manual edit differs.
"""
