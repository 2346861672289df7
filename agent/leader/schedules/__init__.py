"""The leader's loops that give runs to the ticks of schedules, and that watch their deadlines and records."""
