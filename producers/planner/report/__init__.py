"""Tell the reviewer what a plan does and what it leaves out.

This package never changes the plan's operations.

* ``coverage`` builds a report with one line for each object.
* ``review_marks`` adds what only Infrahub knows to those lines, such as who made a manual edit.
* ``root_causes`` groups the skipped rows by the problem that caused them to be skipped.
* ``removals`` gives each object that has left the source one verdict, and ``removal_reports`` reports the verdicts.
* ``mapping_warnings`` warns when the mapping no longer matches the source's data or Infrahub's schema.
"""
