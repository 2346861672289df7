"""The errors and warnings of a project folder. They need no agent."""
