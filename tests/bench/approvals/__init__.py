"""The benchmark of an idle agent with open approvals."""
