"""The task `sql` with the real drivers of warehouses, against servers on loopback. `make warehouses` runs them."""
