"""The use cases on which the command line, the HTTP API, the dashboard and the Python API are built."""
