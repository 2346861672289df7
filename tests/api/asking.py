"""Paths of the API, raw requests, and answers that are no JSON: events and metrics."""

from __future__ import annotations

import asyncio
import io
import json
from typing import Any

from aiohttp import ClientResponse
from prometheus_client.parser import text_string_to_metric_families

from tests.api.harness import Prime, refusal

JOBS = "/api/v1/projects/p/namespaces/n/jobs"
MIB = 1024 * 1024


async def metrics(agent: Prime) -> dict[tuple[str, frozenset[tuple[str, str]]], float]:
    async with agent.client.get("/metrics") as response:
        assert response.status == 200
        families = list(text_string_to_metric_families(await response.text()))
    names = [family.name for family in families]
    assert len(names) == len(set(names))
    return {(one.name, frozenset(one.labels.items())): one.value for family in families for one in family.samples}


def of(**labels: str) -> frozenset[tuple[str, str]]:
    return frozenset(labels.items())


async def event(response: ClientResponse) -> tuple[str, str, Any]:
    """(event, id, data) of the next event."""
    while True:
        fields: dict[str, str] = {}
        while (line := (await response.content.readuntil(b"\n")).decode().rstrip("\n")) != "":
            name, _colon, value = line.partition(":")
            fields[name] = value.removeprefix(" ")
        if "event" in fields:
            return fields["event"], fields.get("id", ""), json.loads(fields["data"])


async def rest(response: ClientResponse) -> list[tuple[str, str, Any]]:
    """All events up to `end`."""
    found: list[tuple[str, str, Any]] = []
    while not found or found[-1][0] != "end":
        found.append(await event(response))
    return found


async def send(agent: Prime, method: str, path: str, data: bytes, **headers: str) -> tuple[int, str]:
    """(status, code) of a body of raw bytes."""
    named = {"Content-Type": "application/json", **{key.replace("_", "-"): value for key, value in headers.items()}}
    async with agent.client.request(method, path, data=io.BytesIO(data), headers=named) as response:
        return await refusal(response)


async def answered(agent: Prime, sent: bytes) -> tuple[int, Any]:
    """(status, JSON) of the answer to raw bytes."""
    url = agent.client.make_url("")
    reader, writer = await asyncio.open_connection(url.host, url.port)
    writer.write(sent)
    head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
    length = int(head.partition("content-length: ")[2].partition("\r")[0])
    data = await reader.readexactly(length)
    writer.close()
    await writer.wait_closed()
    assert "content-type: application/problem+json" in head
    return int(head.split()[1]), json.loads(data)
