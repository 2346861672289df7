"""Founding a cluster, or joining one."""
