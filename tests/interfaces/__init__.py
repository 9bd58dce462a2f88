"""The command line, the API and the dashboard, and producers without a database login."""
