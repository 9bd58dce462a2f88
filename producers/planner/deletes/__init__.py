"""Decide which nodes a plan deletes, and what shares the fate of each delete. Start with ``prune``.

``prune`` chooses a sync's deletes, and ``grace`` postpones some. ``plan`` orders them, and finds those that are
blocked. The other modules keep an object whole until its delete is made: ``containment`` keeps its parts, ``unlinks``
keeps the links to it, and ``excluded`` does the same for a row that a filter excludes. ``composition`` tells them what
the schema says about parts.
"""
