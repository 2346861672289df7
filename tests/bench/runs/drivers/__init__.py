"""Programs that run pipelines in other orchestrators, each in the environment of its orchestrator."""
