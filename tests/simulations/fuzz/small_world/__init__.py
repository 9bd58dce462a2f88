"""Every short history of three switches, checked against the rules for keeping objects.

Random histories rarely take the few exact steps that a fault in these rules needs. So this check takes every possible
step from every state that it reaches. A history removes something, decides about the request, and then takes a given
number of further steps of any kind::

    remove sw1 sw2; keep sw1; restore sw1/devices

After each step, the real planner and writer sync a sandbox Infrahub until a pass changes nothing.

* ``sheets`` has the rows of the three switches, and the edits that people make to them.
* ``variants`` has the approval rules and the other settings under which the search runs.
* ``states`` has what a step can change, and lists the steps that are possible in a state.
* ``world`` runs the product, and saves and restores it.
* ``invariants`` has what must hold, and ``decisions`` the part of it that says who must decide about a delete.
* ``walk`` takes a step, and checks the invariants.
* ``search`` is ``make small-world``. It explores all histories, or repeats one.
"""
