"""How the load on the leader and the throughput change from 3 to 100 agents."""
