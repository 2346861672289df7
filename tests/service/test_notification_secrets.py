"""`job apply` warns about the secret of a channel that cannot work."""

from __future__ import annotations

from pathlib import Path

from agent.rendering.external_secrets import ExternalSecrets
from tests.api.harness import in_loop, prime
from tests.leader.receivers import apply, job, secret
from tests.runtable.builders import mentions

JOB = job("job", "  notify: [{on: failure, channels: ['slack://#a', 'pagerduty://#b', 'mail://c@example.com']}]\n")
GOOD = {"NOTIFY_SLACK": "xoxb-1", "NOTIFY_B": "0" * 32, "NOTIFY_MAIL": "smtp://127.0.0.1?from=a@example.com"}


@in_loop
async def test_each_secret_that_cannot_work_is_named_and_not_quoted_p8(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        for name in GOOD:
            await secret(agent, name, "hidden")
        warnings = await apply(agent, JOB)
        assert all(mentions(warning, name) for warning, name in zip(warnings, GOOD, strict=True))
        assert "hidden" not in str(warnings)
        for name, value in GOOD.items():
            await agent.service.catalog.put_secret("p", "n", name, value)
        assert await apply(agent, JOB) == []


@in_loop
async def test_an_apply_reads_no_external_secret(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        sources = "".join(f'{name} = {{file = "{tmp_path}/missing"}}\n' for name in GOOD)
        (tmp_path / "secrets.toml").write_text(f"[p]\n{sources}")
        agent.service.context.renderer.external = ExternalSecrets(tmp_path / "secrets.toml")
        assert await apply(agent, JOB) == []
