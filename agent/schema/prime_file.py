"""The JSON Schema of a prime.yaml: that of a project, plus inline jobs."""

from __future__ import annotations

from agent.schema.json_schema import schema_of
from agent.schema.keys import TEXT, TEXTS_BY_NAME, Schema


def prime_schema() -> Schema:
    """Return the schema."""
    root = schema_of("project")
    keys = root["properties"]
    keys["project"]["type"] = ["object", *TEXT["type"]]
    job = {name: schema for name, schema in schema_of("job")["properties"].items() if name not in ("name", "asset")}
    job["assets"] = {**TEXTS_BY_NAME, "description": "template files, such as query.sql, with their contents"}
    keys["jobs"] = {
        "type": ["object", "null"],
        "description": "jobs by name",
        "additionalProperties": {"type": "object", "properties": job, "additionalProperties": False},
    }
    return {**root, "title": "prime: prime.yaml"}
