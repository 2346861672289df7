"""The parts of the Docker executor: its client, events and the parsing of responses."""
