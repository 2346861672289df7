"""The use cases of jobs and schedules: apply, plan, dependencies, enable and disable."""
