"""A prime.yaml with many varied jobs, all of them valid."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Final

ZONES: Final = ("Europe/Berlin", "America/New_York", "Asia/Jakarta", "UTC")
TEAMS: Final = ("sales", "finance", "growth", "support", "platform")
HEADER: Final = "project: bench\nedition: 2027\njobs:\n"


def project_text(jobs: int, seed: int = 0) -> str:
    """Return the file. The same arguments give the same text."""
    random = Random(seed)
    daily: list[str] = []
    lines = []
    for number in range(jobs):
        team = random.choice(TEAMS)
        name = f"{team}-{number}"
        timing = _timing(random, name, daily)
        has_window = any(line.startswith(("window", "after")) for line in timing)
        keys = (*timing, *_work(random, name, has_window=has_window), *_failures(random, team))
        lines += [f"  {name}:", *(f"    {key}" for key in keys)]
    return HEADER + "\n".join(lines) + "\n"


def _timing(random: Random, name: str, daily: list[str]) -> list[str]:
    """Return the keys that say when a job runs. `daily` collects the jobs that others can follow."""
    kind = random.choices(("daily", "after", "cron", "manual"), (3, 2, 4, 1))[0]
    if kind == "after" and daily:
        return [f"after: {random.choice(daily)}"]
    if kind == "manual":
        return []
    minute = random.randrange(0, 60, 5)
    zone = [f"timezone: {random.choice(ZONES)}"] if random.random() < 0.6 else []
    if kind == "daily":
        daily.append(name)
        return [f'cron: "{minute} {random.randrange(4, 10)} * * *"', *zone, "start: 2026-01-01", "window: 1d"]
    hours = random.choice(("* * * *", "*/6 * * *", f"{random.randrange(24)} * * 1-5", f"{random.randrange(24)} 1 * *"))
    return [f'cron: "{minute} {hours}"', *zone]


def _work(random: Random, name: str, *, has_window: bool) -> Iterator[str]:
    options = ' --from "{{ .DSTART }}" --to "{{ .DEND }}"' if has_window else ""
    if random.random() < 0.4:
        yield f"env: {{TABLE: {name.replace('-', '_')}, LEVEL: {random.choice(('info', 'debug'))}}}"
        options += ' --table "$TABLE"'
    if random.random() < 0.25:
        yield "params:"
        yield f"  limit: {{type: integer, default: {random.randrange(1, 1000)}}}"
        yield "  region: {choices: [eu, us], default: eu}"
        options += " --limit {{ .params.limit }} --region {{ .params.region }}"
    if random.random() < 0.2:
        yield "steps:"
        yield f"  extract: {{run: '/opt/etl/extract {name}{options}', retries: 2}}"
        yield f"  load: {{run: /opt/etl/load {name}, after: extract}}"
    elif random.random() < 0.3:
        yield "run: |"
        yield f'  echo "loading {name}"'
        yield f"  /opt/etl/export {name}{options} | gzip > /srv/exports/{name}.csv.gz"
    else:
        yield f"run: /opt/etl/sync {name}{options}"


def _failures(random: Random, team: str) -> Iterator[str]:
    if random.random() < 0.5:
        yield f"retries: {random.randrange(1, 5)}"
    if random.random() < 0.4:
        yield f'notify: ["slack://#{team}"]'
