"""The parts of the process executor that run in or beside its supervisor."""
