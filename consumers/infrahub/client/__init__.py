"""The Infrahub HTTP client and response classification."""
