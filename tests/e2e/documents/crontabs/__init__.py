"""Imported crontabs, compared with Debian's own cron on machines of their own."""
