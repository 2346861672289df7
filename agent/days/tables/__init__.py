"""The read-only view of tables: who writes and reads each, and how complete it is. Nothing of it is stored."""
