"""The delivery of notifications: the leader's loop, and one file for each channel."""
