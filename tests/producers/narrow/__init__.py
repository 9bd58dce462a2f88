"""The pass that plans only the changed rows. ``tests/support/narrow_oracle.py`` compares each with whole plans."""
