"""Stories in which everything that can expire does so within days."""
