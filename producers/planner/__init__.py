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

``docs/development/glossary.md`` has the terms that several stages share. A module defines any others that it uses.
"""
