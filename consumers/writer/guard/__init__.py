"""Hold each write to what admission has allowed, by node id, just before the write is sent.

Admission judges a plan by what the plan says, and a plan can be made by hand. It could say that a LAG has no members,
or that a port is new. The *rule guard* therefore reads what a write would really change. The write is not sent if it
would change a protected object that the run has not counted, or an object outside the source's scope.

- ``protections`` says which fields and links the rules and the scope protect.
- ``new_nodes`` finds the node on which a create would land, and tells the run's own nodes from those that existed.
- ``check`` compares a write with the destination.
"""
