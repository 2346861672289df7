"""`job validate`, `plan` and `apply` find the same errors and warnings, in each family of checks."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from agent.jobspec.timeline import FOLLOWED_MAX
from tests.cli.project import Prime
from tests.cli.terminal import Answer
from tests.plugins.attempts import write

pytestmark = pytest.mark.e2e

RUN_FAILED = 1
REJECTED = 4
CHANGES = 5
_FINDING = re.compile(r"^\S+:\d+:\d+: (?:error|warning): .*$", re.MULTILINE)

RUN = {"run": "load $DSTART $DEND"}
NO_WINDOW = {"run": "load"}
DAILY = RUN | {"cron": "0 2 * * *", "start": "2099-01-01", "window": "1d"}
HOURLY = DAILY | {"cron": "0 * * * *", "window": "1h"}
ON_EVENTS = RUN | {"trigger": {"webhook": {"secret": "HOOK"}}}
ORDERS = ["postgres://db/shop/orders"]
CLICKS = ["postgres://db/shop/clicks"]  # the cases share a cluster, so no two write one table
SALES = ["postgres://db/shop/sales"]
UNPARSED = {"name": "sql", "config": {"URL": "sqlite:////a.db", "QUERY": "DELETE FROM totals WHERE (("}}
SCHOOLS = {"run": "load", "params": {"school": {"default": "all"}}}
NORTH = {"cron": "0 12 * * *", "params": {"school": "north"}}
BAD_WEBHOOK = {"on": "failure", "endpoints": [{"url": "https://{{ .nothing }}"}]}
CHAIN = {f"job{number + 1}": RUN | {"after": f"job{number}"} for number in range(FOLLOWED_MAX)}


class Case(NamedTuple):
    """A project's inline jobs and other files, and some words of what is wrong with it."""

    words: str
    jobs: dict[str, dict[str, Any]]
    files: dict[str, str] | None = None


FAULTY = {
    "an unsent file": Case("unsent_file", {"load": {"run": "sh load.sh", "files": []}}, {"load.sh": "true\n"}),
    "an unsent .env": Case(
        "unsent_dotenv", {"load": {"run": ". ./.env; load $URL", "files": ["a.txt"]}}, {"a.txt": "", ".env": "URL=a\n"}
    ),
    "parsing": Case("retry", {"load": RUN | {"behavior": {"retry": {"count": "many"}}}}),
    "names in a spec": Case("unknown hook", {"load": RUN | {"hooks": [{"run": "true", "after": ["nothing"]}]}}),
    "rendering": Case("nothing", {"load": {"run": "load {{ .nothing }}"}}),
    "a rejecting named check": Case("not_expanded", {"load": RUN | {"env": {"TARGET": "${HOME}/out"}}}),
    "lookback": Case("needs a window", {"load": RUN | {"cron": "@daily", "start": "2099-01-01", "lookback": "3d"}}),
    "compare_data": Case("overlap", {"load": DAILY | {"window": "3d", "compare_data": True}}),
    "batched code": Case("only the start", {"load": DAILY | {"run": "load $DSTART", "batch_size": 9}}),
    "a missing entry of files": Case("nothing.sh", {"load": RUN | {"files": ["nothing.sh"]}}),
    "a file with an asset's name": Case(
        "a.txt", {"load": RUN | {"files": ["a.txt"], "assets": {"a.txt": "a"}}}, {"a.txt": "b"}
    ),
    "a password": Case("password", {"load": RUN | {"files": ["db.txt"]}}, {"db.txt": "postgres://me:Xk29fjq81@db/a"}),
    "a shared kept file": Case("overwrite", {"load": RUN | {"keep": ["data"]}, "sum": RUN | {"keep": ["data/a.db"]}}),
    "a weekday load": Case("no run covers", {"load": DAILY | {"cron": "0 2 * * MON-FRI"}}),
    "a follower's gap": Case("no run covers", {"load": DAILY, "total": RUN | {"after": "load", "window": "1h"}}),
    "a wait for events": Case("event_dependency", {"load": ON_EVENTS, "total": DAILY | {"needs": ["load"]}}),
    "a consumed batch": Case(
        "consumes", {"load": DAILY | {"batch_size": 9}, "total": DAILY | {"needs": ["load"], "inputs": ["load"]}}
    ),
    "a follower's window": Case(
        "overlap", {"load": HOURLY, "total": RUN | {"after": "load", "window": "1d", "compare_data": True}}
    ),
    "a trigger": Case(
        "forever",
        {"load": RUN | {"trigger": {"success": ["total"]}}, "total": RUN | {"trigger": {"success": ["load"]}}},
    ),
    "coinciding entries": Case("due at once", {"load": SCHOOLS | {"cron": ["@hourly", NORTH]}}),
    "an entry's value": Case(
        "changed_value",
        {"load": SCHOOLS | {"run": "load {{ .params.school }}", "cron": [NORTH | {"params": {"school": "St Mary"}}]}},
    ),
    "a wait for entries": Case(
        "its own params", {"load": SCHOOLS | {"cron": [NORTH]}, "total": NO_WINDOW | {"after": "load"}}
    ),
    "a dependency cycle": Case("cycle", {"load": DAILY | {"needs": ["total"]}, "total": DAILY | {"needs": ["load"]}}),
}
DOUBTFUL = {
    "a key without effect": Case("no effect", {"load": RUN | {"behavior": {"disable_after": 3}}}),
    "an asset's encoding": Case("line end", {"load": RUN | {"assets": {"a.sh": "true\r\n"}}}),
    "a notification": Case("cannot be rendered", {"load": RUN | {"behavior": {"webhook": [BAD_WEBHOOK]}}}),
    "an early run": Case("no run covers", {"load": DAILY | {"task": {"window": {"shift_by": "1d"}}}}),
    "a script": Case("missing_repository", {"load": {"run": "git log"}}),
    "a family's SQL": Case(
        "cannot parse", {"load": {"cron": "@daily", "start": "2099-01-01", "partitions": ["eu"], "task": UNPARSED}}
    ),
    "a plugin's input": Case("main.py", {"load": {"task": {"name": "python"}}}),
    "a follower of a manual job": Case("no schedule", {"load": RUN, "total": NO_WINDOW | {"after": "load"}}),
    "a long chain": Case("beyond the limit", {"job0": DAILY} | CHAIN),
    "an early reader": Case(
        "do not wait",
        {
            "load": DAILY | {"cron": "0 5 * * *", "task": {"window": {"shift_by": "-1d"}}},
            "total": DAILY | {"needs": ["load"]},
        },
    ),
    "late events": Case("late_events", {"load": ON_EVENTS | {"writes": CLICKS}, "total": DAILY | {"reads": CLICKS}}),
    "a reader of a lookback": Case("stale", {"load": DAILY | {"lookback": "3d"}, "total": DAILY | {"needs": ["load"]}}),
    "a repeated value": Case(
        "receives the value",
        {
            "load": DAILY | {"schedule": {"end_date": "2099-02-01"}},
            "total": DAILY | {"needs": ["load"], "inputs": ["load"]},
        },
    ),
    "a cursor's batches": Case(
        "can miss return values",
        {
            "load": NO_WINDOW | {"cron": "@daily", "state": {"last": "0"}},
            "total": NO_WINDOW | {"cron": "@daily", "needs": ["load"], "inputs": ["load"]},
        },
    ),
    "a wide fan-in": Case(
        "at most",
        {
            "load": HOURLY | {"partitions": "shops"},
            "total": DAILY | {"cron": "@monthly", "window": "1M", "needs": ["load"]},
        },
    ),
    "a cycle of tables": Case(
        "circle",
        {"load": DAILY | {"reads": SALES, "writes": ORDERS}, "total": DAILY | {"reads": ORDERS, "writes": SALES}},
    ),
}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """An empty project folder."""
    return tmp_path


def project_name(folder: Path) -> str:
    return re.sub(r"\W", "", folder.name)


def run_commands(ask: Prime, folder: Path, case: Case) -> list[Answer]:
    """Return what `validate`, `plan` and `apply` answer. The cluster has nothing against the project."""
    write(folder, {"prime.yaml": json.dumps({"project": project_name(folder), "jobs": case.jobs}, indent=1)})
    write(folder, case.files or {})
    ask("project", "apply")
    ask("secret", "set", "HOOK", stdin="open sesame\n")
    return [ask("job", command) for command in ("validate", "plan", "apply")]


def findings(done: Answer) -> list[str]:
    return sorted(_FINDING.findall(done.err))


@pytest.mark.parametrize(
    ("case", "codes"),
    [
        *(pytest.param(case, [RUN_FAILED, REJECTED, REJECTED], id=name) for name, case in FAULTY.items()),
        *(pytest.param(case, [0, CHANGES, 0], id=name) for name, case in DOUBTFUL.items()),
    ],
)
def test_validate_plan_and_apply_report_the_same_findings(
    ask: Prime, folder: Path, case: Case, codes: list[int]
) -> None:
    answers = run_commands(ask, folder, case)

    validated, planned, applied = map(findings, answers)
    assert any(case.words in finding for finding in validated), answers[0].err
    assert planned == validated
    assert applied == validated
    assert [answer.code for answer in answers] == codes


def test_a_syntax_error_only_warns_where_the_agents_python_decides(ask: Prime, folder: Path) -> None:
    job = {"task": {"name": "python"}, "files": ["main.py"]}
    answers = run_commands(ask, folder, Case("", {"load": job}, {"main.py": "print 1\n"}))

    assert [answer.code for answer in answers] == [RUN_FAILED, CHANGES, 0]
    assert [[line.split(":")[0] for line in findings(answer)] for answer in answers] == [["main.py"]] * 3
