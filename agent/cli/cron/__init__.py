"""`prime cron import`, which converts a crontab to a project (docs/from-cron.md)."""
