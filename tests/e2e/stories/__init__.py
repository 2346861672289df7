"""Stories of users on three agents, some of them with a leader that is killed. They share one cluster."""
