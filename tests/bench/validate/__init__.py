"""`prime job validate` for 2,000 inline jobs, beside the previous release."""
