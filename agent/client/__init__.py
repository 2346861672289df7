"""The HTTP client for the agents. This file imports nothing, so that commands can use `errors` without urllib3."""
