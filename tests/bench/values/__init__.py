"""What the values of functions cost an agent and a task, beside the previous release."""
