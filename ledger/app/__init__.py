"""The application layer, which implements use cases such as planning, applying and approving.

The command line, the HTTP API, the dashboard and the Python API all call this layer.
"""
