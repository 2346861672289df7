"""Data tracking: finds missing, stale and suspicious data, reports it, and repairs it.

This package builds on the engine, which never imports it. Logger names appear in users' log filters, so some modules
here log under `agent.service` or `agent.leader` rather than their own path.
"""
