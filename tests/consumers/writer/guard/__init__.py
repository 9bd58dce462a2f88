"""The rule guard, which holds each write to what admission has allowed."""
