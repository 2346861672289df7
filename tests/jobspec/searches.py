"""Searches for secrets, for the tests of outputs and values."""

from agent.jobspec.secret_search import SecretSearch, sought


def named(**secrets: str) -> SecretSearch:
    """Return the search for some secrets, by name."""
    return SecretSearch(tuple(sought(secrets, {})))


def passwords(*values: str) -> SecretSearch:
    """Return the search for secrets whose names suggest a credential."""
    return named(**{f"PASSWORD_{number}": value for number, value in enumerate(values)})
