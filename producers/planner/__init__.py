"""The planner compares what a source wants with what the destination has, and saves the difference as a plan.

It never writes to the destination. Start with ``sync``, the entry point, which takes a ``request`` and returns a
``result``. ``pipeline`` decides the plan, and ``run`` saves it. ``model`` has the types that the stages pass on, and
``problems`` has the rows and links that they skip. ``decisions`` answers what waits, is proposed or was rejected.
Each stage is a package:

==============  ==============================================
Stage           Question
==============  ==============================================
``extract``     What do the source and the destination have?
``match``       Which node does each row describe?
``ownership``   Which of its values may this source write?
``writes``      Which of those differ, and are they valid?
``deletes``     Which nodes go, and what shares their fate?
``order``       In which order?
``report``      What happens to each object, and why?
``triage``      What is applied now, held, or skipped?
``authors``     Who made each change in the source?
==============  ==============================================

The stages from ``ownership`` to ``order`` repeat until no further link or value has to be left out.

Documents and reverts enter through ``declared_planner``. They know their nodes, so ``match.declared`` replaces the
extraction of rows and their matching.

``docs/development/glossary.md`` has the terms that several stages share. A module defines any others that it uses.
"""
