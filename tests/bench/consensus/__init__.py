"""The consensus core beside PySyncObj and etcd (apt-get install etcd-server).

Usage: make bench NAME=consensus, or `.venv/bin/python -m tests.bench.consensus --help`.
"""
