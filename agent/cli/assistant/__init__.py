"""What `prime mcp` offers an assistant. Like every command, it uses only the public API."""
