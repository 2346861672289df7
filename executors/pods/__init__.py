"""The parts of the Kubernetes executor: its client, manifests, watch, logs and the parsing of pods."""
