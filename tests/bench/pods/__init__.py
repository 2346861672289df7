"""Requests and CPU time for each of 100 and of 1,000 pods, on a real Kubernetes. Needs root."""
