"""The alert rules of 0.27.0, which run during a rolling upgrade. Delete this folder with `levels.ALERT_NEWS`."""
