"""Branches and Proposed Changes.

``branch_delivery`` applies a plan to a branch of its own and proposes it, and ``proposals`` withdraws such a proposal.
``branches`` and ``merges`` record what becomes of a branch in Infrahub.
"""
