name: rentals
profile: rentals
models:
  +materialized: table
