"""What follows an unknown outcome (ADR 0046).

``checks`` decides when the write is checked and records the answer, which ``comparison`` finds. ``outages`` then lets a
worker continue the run.
"""
