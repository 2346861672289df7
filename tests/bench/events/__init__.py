"""The cost of an event, of an idle watcher and of one check of many files, and the events per second."""
