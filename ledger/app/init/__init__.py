"""The command ``init``, which writes the configuration of a sync. :mod:`producers.scaffold` decides the mapping.

``scaffold`` writes the first files, for which ``naming`` finds a name, and ``update`` adds to them later. ``advice``
suggests a command if a file does not clearly fit the schema.
"""
