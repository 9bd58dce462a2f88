"""The sandbox's mutations."""
