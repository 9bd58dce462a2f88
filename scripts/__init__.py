"""Development tools: documentation generators, server launchers and mutation tests."""
