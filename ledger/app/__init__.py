"""The application layer and public Python API."""
