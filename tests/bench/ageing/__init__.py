"""The memory and disk usage of one agent as it ages, and with its default limits full."""
