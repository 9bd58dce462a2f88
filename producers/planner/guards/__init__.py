"""Hold the changes that are valid, but that a person must confirm (ADR 0035). Each such check is called a *guard*."""
