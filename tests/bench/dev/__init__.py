"""`prime dev` until the first result and while idle, beside another installation."""
