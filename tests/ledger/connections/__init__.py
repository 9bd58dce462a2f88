"""Proxies, certificates and OAuth 2, for Infrahub and the sources."""
