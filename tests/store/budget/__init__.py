"""A seeded search of the disk budget over teams, sizes, failures and disk limits."""
