"""Works out which relative paths a job's scripts use and write, without running them."""
