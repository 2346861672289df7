"""The JSON types of requests and responses."""
