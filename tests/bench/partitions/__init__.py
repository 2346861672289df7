"""Three job families and a fan-in, with 500 keys and 400 recorded days."""
