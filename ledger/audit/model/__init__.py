"""Inputs and reports of an audit."""
