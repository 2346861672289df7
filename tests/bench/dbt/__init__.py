"""What the pages of many dbt models cost, and a dbt run beside the previous release."""
