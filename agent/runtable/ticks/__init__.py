"""The ticks of schedules and replays: which have passed, and which run stands for each."""
