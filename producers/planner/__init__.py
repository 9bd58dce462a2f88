"""The planner compares a source with Infrahub, and saves the differences as a plan.

The planner never writes to Infrahub. Start reading with ``sync``, which is the entry point. Its input is defined in
``request``, and its output in ``result``. The other main modules are:

* ``pipeline`` runs the stages that compute the plan, and ``run`` saves the plan.
* ``model`` defines the types that the stages pass to each other, and ``flags`` the result of a guard.
* ``problems`` collects the rows and links that the stages skip.
* ``decisions`` lists the changes from earlier plans that were rejected or are still under review.

Each stage is a package that answers one question:

==============  ==========================================================
Stage           Question
==============  ==========================================================
``extract``     What data do the source and Infrahub contain?
``match``       Which Infrahub object does each source row describe?
``ownership``   Which values is this source allowed to write?
``writes``      Which values differ from Infrahub, and are they valid?
``deletes``     Which objects are deleted, and what else does that affect?
``guards``      Which changes must a person confirm?
``order``       In which order must the operations run?
``report``      What happens to each object, and why?
``triage``      Is each change applied now, held for a decision, or skipped?
``authors``     Who made each change in the source?
==============  ==========================================================

The stages from ``ownership`` to ``order`` can find that a link or a value must be left out of the plan. These stages
then run again, until nothing more has to be left out. The guards run at several points, which ``guards.stages`` lists.

Plans for hand-written documents and for ``revert`` start in ``declared_planner`` instead of ``sync``. These plans have
no source rows, so ``match.declared`` takes the place of extracting and matching rows.

``docs/development/glossary.md`` defines the terms that several stages share. Other terms are defined in the module that
uses them.
"""
