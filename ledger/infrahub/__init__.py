"""The Infrahub destination: HTTP client, reader, write surface and health checks."""
