"""The checks that need several jobs. A project folder and an agent both run them."""
