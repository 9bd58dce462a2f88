"""Maintain the projections, which are derived tables that are computed from the ledger's events.

Applying events to these tables is called *folding*. The tables can be rebuilt from the events at any time (G9).
"""
