"""The parts of a repair's plan that need only the run table."""
