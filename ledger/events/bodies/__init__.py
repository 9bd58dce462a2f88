"""Define the model of each event's body, in one module for each subject. ``catalog`` gives each kind its model.

A body is stored as canonical JSON, and exactly those bytes are hashed. A body never depends on the time at which it is
appended, so a retry produces the same bytes.

If you add a key to a body, make the key optional, and omit it from the JSON when its value is empty. To change a body
in any other way, add a new version of the body, and make :mod:`ledger.projections.page` read both versions (ADR 0044).
"""
