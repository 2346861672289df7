"""Time in a job: cron expressions, durations and data windows."""
