"""Stories of users on three agents, most of them with a leader that is killed. They share one cluster."""
