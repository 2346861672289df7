"""A job with a webhook, and requests to it."""

from __future__ import annotations

import hmac
from typing import Any

from tests.api.harness import Prime, job_yaml

SECRET = "0123456789abcdef"
BEARER = {"Authorization": f"Bearer {SECRET}"}


def spec(name: str = "order", secret: str = "HOOK", **config: str) -> dict[str, str]:
    return {"path": "job.yaml", "yaml": f"{job_yaml(name, **config)}trigger: {{webhook: {{secret: {secret}}}}}\n"}


async def apply(agent: Prime, name: str = "order", secret: str = "HOOK", **config: str) -> None:
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec(name, secret, **config)]})
    await agent.ok("PUT", "/api/v1/projects/p/secrets/HOOK", {"value": SECRET})


async def send(agent: Prime, body: bytes, headers: dict[str, str] = BEARER, job: str = "p/order") -> tuple[int, Any]:
    path = "/api/v1/projects/{}/jobs/{}/webhook".format(*job.split("/"))
    async with agent.client.post(path, data=body, headers=headers) as response:
        return response.status, await response.json(content_type=None)


def signed(body: bytes, secret: str = SECRET) -> dict[str, str]:
    return {"X-Hub-Signature-256": f"sha256={hmac.new(secret.encode(), body, 'sha256').hexdigest()}"}
