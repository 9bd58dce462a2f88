"""Find manual edits in Infrahub, for the ``drift`` command (ADR 0048).

A field's *baseline* is the last value that apply-ledger wrote or confirmed in Infrahub. A field that differs from its
baseline has been edited manually.

For example, a run set the ``site`` of device ``sw1`` to ``ams``, and a person has since moved the device to ``fra``.
The field is reported as ``changed``. There are three steps, and ``comparison`` calls the first two:

1. ``baselines`` reads each field's baseline from the ledger. ``writes`` adds the last write, which shows where the
   value came from.
2. ``links`` records each expected link on both objects. If the ``site`` of ``sw1`` should be ``ams``, then the
   ``devices`` of ``ams`` should include ``sw1``.
3. ``comparison`` reads the objects from Infrahub, and compares each field with its expected value. ``kept_edits`` then
   finds who has decided to keep an edit.

The baselines on the two sides of a link can disagree, so step 2 replays the links in the order in which they were
written. Suppose that one run gave ``ams`` the devices ``sw1`` and ``sw2``, and a later run set the ``site`` of ``sw2``
to ``fra``. Only ``sw1`` is then expected in ``ams``.

A plan that was created by another tool contains no ownership data. When such a plan writes a link, the link may be
missing from the baselines. ``UnclaimedWrites`` fills these gaps during step 2.

In this package, ``item`` is the ledger's record of an object, and ``observed`` is that object as read from Infrahub.
"""
