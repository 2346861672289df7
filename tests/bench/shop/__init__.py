"""Stalls, applies, disk and costs with 5,000 jobs, beside an earlier release."""
