"""The handlers of commands about agents, jobs, new runs and the actions of operators."""
