"""The routes of the HTTP API and their handlers, a module for each subject."""
