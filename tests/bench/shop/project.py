"""The project `shop`: five layers of SQL jobs, each with two hooks, whose upstreams follow from their queries."""

from __future__ import annotations

import json
import random
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

LAYERS: Final = {"raw": 0.10, "clean": 0.10, "core": 0.30, "mart": 0.30, "report": 0.20}  # with their share of the jobs
HOURLY: Final = ("raw", "clean")  # the others are daily
MOCK: Final = "image: none\nentrypoint: run\nexecutor: mock\ndefaultconfig: [{name: MOCK_OUTPUT, value: done}]\n"


def write(root: Path, files: Mapping[str, str]) -> None:
    """Write files below a folder."""
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def generate(root: Path, jobs: int) -> int:
    """Write the project, and return the number of its dependencies.

    The job `mart.t7` is in the folder `mart/t7`. Of the daily jobs, 15 % read 7 days and 5 % read 30 days.
    """
    rng, edges = random.Random(1), 0
    files = {
        "optimus.yaml": "version: 1\nproject: {name: shop, config: {lake: lake}}\nnamespaces:\n"
        + "".join(f"- {{name: {layer}, job: {{path: {layer}}}}}\n" for layer in LAYERS),
        "plugins/optimus-plugin-sql.yaml": f"name: sql\nplugintype: task\n{MOCK}"
        "asset_parsers: {bq: [{filepath: ./query.sql}]}\n"
        'destination_urn_template: "bigquery://<PROJECT>:<DATASET>.<TABLE>"\n',
        "plugins/optimus-plugin-check.yaml": f"name: check\nplugintype: hook\nhooktype: pre\n{MOCK}",
        "plugins/optimus-plugin-profile.yaml": f"name: profile\nplugintype: hook\nhooktype: post\n{MOCK}",
    }
    above: list[str] = []
    for layer, share in LAYERS.items():
        hourly = layer in HOURLY
        interval = "0 * * * *" if hourly else "0 0 * * *"
        files[f"{layer}/this.yaml"] = (
            f'owner: data@example.com\nschedule: {{start_date: "2025-01-01", interval: "{interval}"}}\n'
            f"behavior: {{retry: {{count: 3, delay: 10m}}}}\nlabels: {{layer: {layer}}}\n"
        )
        own: list[str] = []
        for number in range(int(jobs * share)):
            sources = {f"landing.t{number}"}
            if above:
                count = 1 if hourly else 20 if number % 50 == 49 else rng.randint(1, 4)
                sources = {above[int(len(above) * rng.random() ** 2)] for _ in range(count)}  # a few are read by many
                if own and not hourly and rng.random() < 0.3:
                    sources.add(rng.choice(own))
                edges += len(sources)
            size = "1h" if hourly else rng.choices(("1d", "7d", "30d"), (80, 15, 5))[0]
            files[f"{layer}/t{number}/assets/query.sql"] = _query(sorted(sources))
            files[f"{layer}/t{number}/job.yaml"] = (
                f"version: 3\nname: {layer}.t{number}\ndescription: table {number} of {layer}\n"
                f"task:\n  name: sql\n  window: {{size: {size}}}\n  config:\n"
                f'    PROJECT: "{{{{ .GLOBAL__LAKE }}}}"\n    DATASET: {layer}\n    TABLE: t{number}\n'
                'hooks:\n- {name: check, config: {URN: "{{ .JOB_DESTINATION }}"}}\n'
                '- {name: profile, config: {URN: "{{ .JOB_DESTINATION }}"}}\n'
            )
            own.append(f"{layer}.t{number}")
        above = own
    write(root, files)
    return edges


def _query(sources: Sequence[str]) -> str:
    window = "event_time >= '{{ .DSTART }}' and event_time < '{{ .DEND }}'"
    parts = [
        f"  s{n} as (\n    select id, country, sum(amount) as amount, count(distinct customer_id) as customers\n"
        f"    from `{{{{ .GLOBAL__LAKE }}}}.{source}`\n    where {window}\n    group by 1, 2\n  )"
        for n, source in enumerate(sources)
    ]
    joins = "".join(f"left join s{n} using (id, country)\n" for n in range(1, len(sources)))
    total = " + ".join(f"ifnull(s{n}.amount, 0)" for n in range(len(sources)))
    return "with\n" + ",\n".join(parts) + f"\nselect id, country, {total} as amount\nfrom s0\n{joins}"


def job(name: str, script: str = "true", executor: str = "process", task: str = "", more: str = "") -> str:
    """Return a single job outside the shop, for `Agent.put_jobs`.

    Args:
        name: its name
        script: what its task runs
        executor: `process` or `mock`
        task: more lines below `task`, with their indentation
        more: more lines at the top level
    """
    plugin, image = ("container", "    IMAGE: none\n") if executor == "mock" else ("shell", "")
    return (
        f"version: 2\nname: {name}\nowner: data\n{more}task:\n  name: {plugin}\n  executor: {executor}\n{task}"
        f"  config:\n{image}    SCRIPT: {json.dumps(script)}\n"
    )
