"""A fuzzer for destination responses, with an independent oracle."""
