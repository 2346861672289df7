"""An idle leader with 5,000 jobs that Prometheus scrapes, beside another installation."""
