"""Plans, events and their projections, decisions, reverts and audits, and the client of Infrahub."""
