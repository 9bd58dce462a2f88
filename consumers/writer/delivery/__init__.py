"""Apply plans through Infrahub's branches and Proposed Changes.

- ``branch_delivery`` applies a plan to a new branch and opens a Proposed Change.
- ``proposals`` withdraws such Proposed Changes, and deletes their branches later.
- ``branches`` and ``merges`` record whether a branch was merged or deleted in Infrahub.
"""
