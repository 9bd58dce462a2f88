"""The planner compares what a source wants with what the destination has, and saves the difference as a plan.

It never writes to the destination. Start with ``sync``, the entry point. ``pipeline`` decides the plan, and ``run``
saves it. ``model`` has the types that the stages pass on, and ``problems`` has the rows and links that they skip.
The stages from ``ownership`` to ``order`` repeat if an optional link turns out to lead to a skipped row.

==============  ==============================================
Stage           Question
==============  ==============================================
``extract``     What do the source and the destination have?
``match``       Which node does each row describe?
``ownership``   Which of its values may this source write?
``diff``        Which of those differ from the destination?
``checks``      Does the schema accept them?
``order``       In which order, and with which deletes?
``coverage``    What happens to each object, and why?
``triage``      What is applied now, held, or skipped?
==============  ==============================================

Documents and reverts enter through ``declared_planner``. They know their nodes, so ``declared`` replaces ``extract``
and ``match``.

The terms below are shared by several stages. A module defines any others that it uses.

Objects
-------

kind
    A type of object, such as ``DcimDevice``. A *generic* is an abstract kind that others inherit from.
row, node
    An object in the source, and an object at the destination. A row that describes a node *matches* it.
entry, endpoint
    One item of ``schema_mapping``, and the table, file or API path whose rows it maps to a kind.
identifiers, identity
    The fields by which the mapping tells the objects of a kind apart, and one object's values for them.
key
    Fields whose values must be unique, or those values. Infrahub has its own keys, and a create that repeats one
    overwrites the object that has it.
ref
    A kind with an identity, which is the *name* of an object in a plan. A rename changes it.
row id, node id
    The ids that the source and Infrahub have assigned. A rename changes neither.
peer, link, end
    If a device is in a site, each is the other's peer. The link between them has two ends: the device's ``site``, of
    cardinality one, and the site's ``devices``, of cardinality many. Each end is the *reverse* of the other. An end
    of cardinality one is also called *single*.
parent, child
    A peer that is part of an object's identity, and that object. A device is the parent of its interfaces.
cascade
    A node with everything that Infrahub deletes along with it, such as a device with its interfaces.

Ownership
---------

claim, owner
    The ledger's record of the values that a source gives an object, and the source whose value counts for a field.
dropped, adopted
    A node that the source has mapped but no longer has a row for, and one that existed before any source mapped it.
drift, edit
    A value at the destination that differs from its owner's claim, because a person has changed it.

Plans
-----

draft, operation, step
    A create or update that is still being planned, its form in the plan, and a second operation that writes the
    fields which had to wait.
tier
    The place of an operation in the plan. All operations of a tier run before those of the next.
recorded delete, executed delete
    A mere note that a node has no row, and a delete that the writer sends.
change, target
    Everything that a plan does to one object, and the node id or the id of the create by which it is named.
need, dependant
    That one change cannot be applied without another, and the change that has this need.
coverage, line
    A plan's report, and its entry for one object, whether or not the plan changes that object.

What is not applied at once
---------------------------

skipped
    Not in this plan, for a reason such as a problem or a setting. A skipped row writes nothing, but still shows that
    its object should exist. The other rows are *planned*.
blocked
    Skipped because something at the destination is in the way, such as a node that has the same key.
incomplete field
    A relationship of a planned row in which a bad optional link is skipped.
problem
    A difference that cannot be applied until something changes. All objects with one root cause share one problem.
hold, guard
    The reason why a change waits for a person, and a check that doubts changes which are valid but look accidental.
pass, safe plan, held plan
    One round of planning and applying a source, and its two plans: the changes that are applied at once, and those
    that wait with their dependants.
rejected, refused
    A person rejects a change. Infrahub refuses a write, and the planner or the writer refuses a plan.
request, withdraw
    A committed held plan, which asks for an approval. A pass withdraws a waiting or rejected change that the source no
    longer asks for.
standing request, postponed
    The oldest request that is still valid, which no pass replaces. A later change that depends on it is postponed.
proposal
    A safe or approved plan that waits in Infrahub as a Proposed Change.
"""
