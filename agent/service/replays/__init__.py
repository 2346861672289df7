"""The use cases of replays: their requests, their plans and their parts."""
