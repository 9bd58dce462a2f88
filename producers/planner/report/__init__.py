"""Tell the reviewer what a plan does and what it leaves out. Nothing here changes an operation.

``coverage`` has a line for each object. ``root_causes`` groups the skipped rows into problems, and
``mapping_warnings`` notices a mapping that no longer fits its source or its schema.
"""
