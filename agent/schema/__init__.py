"""The keys of the files that users write, and their JSON Schemas. The tables of the reference have the same source."""
