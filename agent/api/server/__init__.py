"""The HTTP server: connections, routing, access control, errors, streams and OpenAPI."""
