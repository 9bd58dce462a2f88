"""A local Infrahub server without containers: Neo4j, Prefect and the API."""
