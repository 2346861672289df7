"""The CPU time that masking secrets adds to storing output."""
