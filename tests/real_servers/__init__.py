"""Tests on a real Infrahub, NetBox or Nautobot, and the contract that holds the sandbox to Infrahub."""
