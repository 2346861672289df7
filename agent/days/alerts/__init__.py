"""Alerts about problems: when one is announced, and which cause it names."""
