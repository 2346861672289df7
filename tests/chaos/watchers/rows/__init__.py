"""Stories of senders and of the jobs that load their files, judged by the rows that arrive."""
