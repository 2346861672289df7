"""What the run of a repair takes from earlier runs. The plan and the leader use the same rules."""
