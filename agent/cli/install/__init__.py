"""`prime install`: `host` examines the host, `plan` lists what an installation consists of, and `apply` creates it."""
