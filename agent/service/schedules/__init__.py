"""What is derived from the schedules of jobs: their terms, states, changes and recorded ticks."""
