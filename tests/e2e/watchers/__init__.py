"""Watchers on real agents."""
