"""A simulation of a whole cluster of agents in one process, reproducible from its seed (docs/design/verification.md).

The Raft core, the run table, leases, worker, registration, planner, forwarding and gossip are the product's own code.
They run on an event loop with simulated time, threads and network (`loop`). Disks and network come from
`tests.simulator`. Clocks, watchdogs, engines and the running attempts are simulated too (`engine`, which checks P3).
"""
