"""The readers of the files of a project: jobs, plugins and settings."""
