"""The law of P13 on simulated agents: without unfinished runs and problems, the data equals a build from scratch."""
