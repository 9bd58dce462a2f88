"""Plan only the rows that have changed since the last pass, if nothing else has (ADR 0034).

Suppose that one of 100,000 ports has a new description. Its *excerpt* is that port and all that it links to, such as
its switch, rack and site. A *narrow pass* gives the excerpt to the ordinary planner twice:

1. With the port's old row, the plan must be empty. Otherwise the excerpt lacks something, or is not at rest.
2. With the new row, the plan must differ from the first only by a few plain updates. That plan is saved.

Whatever the planner says about an object and its peers is thus covered, without this package knowing the rule.
``guards`` covers the rules that look at unrelated objects. In every other case, ``WholePlanRequiredError`` is raised,
and the pass plans everything.

=================  =============================================================================
Module             Job
=================  =============================================================================
``index``          Stores what the last whole plan has read, so that a few objects can be found.
``recording``      Writes the index while a whole plan is made.
``destination``    Brings the index's objects up to date with Infrahub.
``changed_rows``   Finds the rows that have changed.
``edits``          Turns those rows into records, and compares them with the earlier ones.
``excerpt``        Collects what the edited records link to.
``guards``         Refuses whatever objects outside the excerpt could affect.
``planner``        Runs these steps, and saves the plan.
=================  =============================================================================

This package imports the planner, and the planner does not import it.
"""
