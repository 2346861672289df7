"""The assignment of work: which instance starts next, on which agent, and within which pools."""
