"""The jobs that the keywords of functions give, and what is refused or warned of. No agent is needed."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from agent.jobspec.bundle import timing_bundle
from agent.jobspec.intervals import interval_of
from agent.jobspec.jobspec import JobSpec
from agent.project.folder import load_folder
from tests.cli.functions import folder
from tests.cli.terminal import prime
from tests.plugins.attempts import write

__all__ = ["folder"]
DAILY = "cron='0 2 * * *', start='2026-01-01'"
SHELL = "version: {}\nname: {}\nowner: me\n"
SHELL += "schedule: {{interval: 0 2 * * *, start_date: '2026-01-01', location: Asia/Tokyo}}\n"
SHELL += "task: {{name: shell, config: {{SCRIPT: ':'}}, window: {}}}"


def jobs_of(root: Path, below: str = "jobs") -> dict[str, JobSpec]:
    folder = load_folder(root)
    parsed = [job.file.parsed for job in folder.jobs(root / below)]
    assert [problem for one in (folder, *parsed) for problem in one.problems] == []
    return {one.job.name: one.job for one in parsed}


def reported(root: Path, kind: str) -> dict[int, str]:
    found = prime("job", "validate", "-o", "json", folder=root).json()
    assert kind == "errors" or not found["errors"]
    return {problem["line"]: problem["message"] for problem in found[kind]}


def test_a_job_takes_its_missing_window_and_zone_from_any_file(folder: Path) -> None:
    first = f"import prime\n@prime.job({DAILY}, window='1d', timezone='Asia/Tokyo')\ndef first(): ...\n"
    first += f"prime.job(first, name='changes', {DAILY}, window='incremental', timezone='Asia/Tokyo')\n"
    keys = {
        "third": "after='second'",
        "second": "after=['first', 'changes']",
        "stepped": "after='third', steps=[]",
        "weekly": "after='first', window='1w'",
        "zoned": "after='first', timezone='Europe/Berlin'",
        "without": "after='first', window=None",
        "of-yaml": "after='shifted'",
        "of-changes": "after='changes', window='1d'",
    }
    others = "import prime\ndef load(run): ...\n"
    others += "".join(f"prime.job(load, name='{name}', {text})\n" for name, text in keys.items())
    shifted = SHELL.format(3, "shifted", "{size: 1d, shift_by: -1d}")
    write(folder, {"jobs/a_jobs.py": first, "jobs/b/b_jobs.py": others, "jobs/shifted/job.yaml": shifted})
    jobs = {"changes": jobs_of(folder)["changes"], **jobs_of(folder, "jobs/b")}
    at = datetime(2026, 3, 1, 17, tzinfo=UTC)
    starts = {name: interval_of(timing_bundle(job, "p", "n", {}), at).start.isoformat() for name, job in jobs.items()}
    assert starts == {
        **dict.fromkeys(("second", "third", "stepped", "of-changes"), "2026-03-01T00:00:00+09:00"),
        "changes": "2026-03-01T02:00:00+09:00",
        "weekly": "2026-02-23T00:00:00+09:00",
        "zoned": "2026-02-28T00:00:00+01:00",
        "without": "2026-03-02T02:00:00+09:00",
        "of-yaml": "2026-02-28T00:00:00+09:00",
    }
    assert jobs["third"].behavior.needs_ticks == "all"
    assert (jobs["second"].schedule.after, [one.job for one in jobs["second"].dependencies]) == (
        "first",
        ["changes", "first"],
    )


ATTEMPT_KEYWORDS = """
import prime
from datetime import timedelta

@prime.job(timeout=timedelta(minutes=1), pool="db", memory="4Gi", metadata={"resource": {"limit": {"memory": "5Gi"}}})
def single(): ...

@prime.step(timeout="5s", pool="api")
def fetch(): ...

@prime.job(steps=[fetch], timeout="1m", pool="db")
def stepped(fetch): ...

prime.spec("script", timeout="1m", steps={"only": {"task": "shell", "config": {"SCRIPT": ":"}}})
"""


def test_timeout_pool_and_memory_apply_to_each_attempt_unless_a_step_sets_its_own(folder: Path) -> None:
    write(folder, {"jobs/a_jobs.py": ATTEMPT_KEYWORDS})
    jobs = jobs_of(folder)
    resource = jobs["single"].metadata.resource
    assert (jobs["single"].task.timeout_s, resource.request.memory, resource.limit.memory) == (60, "4Gi", "5Gi")
    assert jobs["single"].metadata.scheduler.pool == jobs["stepped"].metadata.scheduler.pool == "db"
    assert [(step.timeout_s, step.pool) for step in jobs["stepped"].steps] == [(5, "api"), (60, "")]
    assert [step.timeout_s for step in jobs["script"].steps] == [60]


def test_keywords_take_the_spellings_of_a_job_file(folder: Path) -> None:
    text = "import prime\ndef load(): ...\n"
    text += "prime.job(load, name='one', cron='@every 1d', start='1 Mar 2026', window='1 day',\n"
    text += "    lookback='3 days', timeout='2d', memory='4 GiB', expect_gaps='no')\n"
    write(folder, {"jobs/a_jobs.py": text})
    one = jobs_of(folder)["one"]
    assert (one.schedule.interval, one.schedule.start_date, one.behavior.lookback) == ("@every 24h", "2026-03-01", "3d")
    assert (one.task.timeout_s, one.metadata.resource.request.memory) == (2 * 86400, "4Gi")
    assert one.task.window.size == "1d"


@pytest.mark.parametrize("keyword", ["memory=512", "memory='4 gigs'", "timeout=30"])
def test_memory_and_timeout_need_valid_units(folder: Path, keyword: str) -> None:
    write(folder, {"jobs/a_jobs.py": f"import prime\ndef load(): ...\nprime.job(load, {keyword})\n"})
    assert reported(folder, "errors").keys() == {3}


def test_a_daily_job_can_have_a_follower_with_state_but_warns_of_a_function_that_hides_its_day(folder: Path) -> None:
    text = f"import prime\n@prime.job({DAILY}, window='1d')\ndef orders(): ...\n"
    text += "@prime.job(after=orders, window=None)\ndef clean(orders): ...\n"
    text += "@prime.job(after=clean, window='1d')\ndef report(clean): ...\n"
    text += "@prime.job(after=orders, state={'last': 0})\ndef sync(): ...\n"
    write(folder, {"jobs/a_jobs.py": text})
    warning = reported(folder, "warnings")[6]
    assert all(word in warning for word in ("clean", "orders", "needs_ticks"))


def test_a_job_is_not_applied_without_the_window_of_a_broken_file(folder: Path) -> None:
    write(
        folder,
        {"jobs/a_jobs.py": "import prime\n1 / 0", "jobs/b_jobs.py": "import prime\nprime.spec('load', after='first')"},
    )
    project = load_folder(folder)
    assert (list(project.jobs(folder / "jobs/b_jobs.py")), project.unread) == ([], ["jobs/b_jobs.py"])


def test_only_literal_defaults_are_stored(folder: Path) -> None:
    code = """import os, prime
from datetime import date
SIZE = 3
@prime.job(retries=1, retry_delay=90)
def load(a: str = "x", b: int = -1, c: date = date(2026, 1, 1), d: date = date.today(), *, e: int = SIZE,
         f: str = os.environ.get("NOT_SET"), g: bool, h=1): ...
"""
    write(folder, {"jobs/jobs.py": code})
    job = jobs_of(folder)["load"]
    assert {name: param.default for name, param in job.params.items() if param.required is not False} == {
        "a": "x",
        "b": "-1",
        "c": "2026-01-01",
        "g": None,
    }
    assert [(name, param.default) for name, param in job.params.items() if param.required is False] == [
        (name, None) for name in "def"
    ]
    assert (job.behavior.retry.count, job.behavior.retry.delay_s) == (1, 90)


def test_steps_get_the_keys_of_the_task_and_their_own(folder: Path) -> None:
    code = """import prime
from datetime import timedelta
def tables(): ...
CONFIG = {"A": "own", "I": "{{ .item }}"}
@prime.step(for_each={"values": tables, "at_once": 2}, timeout=timedelta(minutes=1), config=CONFIG)
def load(item): ...
@prime.step(after=[tables])
def note(): ...
@prime.job(steps=[note, load, tables], task={"config": {"A": "job"}}, store="s3://bucket")
def export(): ...
"""
    write(
        folder, {"jobs/jobs.py": code, "jobs/this.yaml": "task: {name: shell, executor: docker, config: {A: a, B: b}}"}
    )
    steps = {step.instance: step for step in jobs_of(folder)["export"].steps}
    after = {
        "note": ("tables",),
        "each-tables": ("tables",),
        "load": ("each-tables",),
        "tables": (),
        "export": ("note", "load"),
    }
    assert {name: step.after for name, step in steps.items()} == after
    shared = {(step.name, step.executor, step.config["B"], step.config["PRIME_STORE"]) for step in steps.values()}
    assert shared == {("python", "docker", "b", "s3://bucket")}
    assert (steps["load"].config["A"], steps["note"].config["A"], "I" in steps["each-tables"].config) == (
        "own",
        "job",
        False,
    )
    assert (steps["load"].timeout_s, steps["load"].for_each.at_once) == (60, 2)


def test_each_refusal_of_steps_names_its_cause(folder: Path) -> None:
    head = ["import prime", "def one(n: int = 1): ...", "def two(n: str): ...", "def run(): ...", "def takes(one): ..."]
    head += ["def other(): ...", "prime.job(other, name='other')", "def stray(): ...", "prime.step(stray, after=[two])"]
    head += ["def lazy(): yield"]
    refused = {
        "prime.job(takes, name='abc', steps=[one, one])": "duplicate step",
        "prime.job(one, name='abc', steps=[two])": "share the param n",
        "prime.job(one, name='abc', steps=[run])": "rename",
        "prime.job(one, name='abc', steps=[stray])": "step stray: after: two",
        "prime.job(one, name='abc', for_each=two)": "`steps`",
        "prime.job(one, name='abc', for_each=other)": "`needs`",
        "prime.job(one, name='abc', for_each=3)": "for_each",
        "prime.job(takes, name='abc', steps=[one], args={'one': 1})": "args",
        "prime.job(one, name='abc', args={'n': object()})": "args: n",
        "prime.job(one, name='abc', config={})": ".proj",
        "prime.job(one, name='abc', steps=[lazy])": "yield",
        "prime.spec('abc', steps={'a': {'task': one}})": "@prime.job",
    }
    write(folder, {"jobs/jobs.py": "\n".join([*head, *refused])})
    errors = reported(folder, "errors")
    assert [word for line, word in enumerate(refused.values(), len(head) + 1) if word not in errors.get(line, "")] == []


def test_a_template_can_read_a_computed_default_but_no_missing_variable(folder: Path) -> None:
    code = "import prime\nN = 1\ndef load(n: int = N, a=0): ...\n"
    code += "prime.job(load, name='one', args={'a': '{{ .proj.shema }}'})\n"
    write(folder, {"jobs/jobs.py": code + "prime.job(load, name='two', task={'config': {'N': '{{ .params.n }}'}})"})
    assert [*reported(folder, "errors")] == [4]


def test_what_a_task_would_silently_lack_is_a_warning(folder: Path) -> None:
    reads = "import configparser, pathlib\nconfigparser.ConfigParser().read('a.ini')\n"
    reads += "SQL = [*pathlib.Path('sql').glob('*.sql')]\ndef load(): ...\n"
    lines = {
        "import prime, reads; open('a.ini'); from plain import copy": "",
        "prime.job(reads.load, name='lacks')": "a.ini, sql",
        "prime.job(reads.load, name='has', files=['a.ini', 'sql'])": "",
        "prime.job(copy, name='far', after='other/job')": "window=",
        "prime.job(copy, name='old', after='optimus')": "version 2",
        "prime.job(copy, name='zoned', after='changes', timezone='Europe/Berlin')": "",
    }
    files = {"reads.py": reads, "plain.py": "def copy(run, text=''): ...", "a.ini": "", "sql/1.sql": ""}
    files["jobs/optimus/job.yaml"] = SHELL.format(2, "optimus", "{size: 24h, offset: '0', truncate_to: d}")
    files["jobs/changes/job.yaml"] = SHELL.format(3, "changes", "{preset: incremental}")
    write(folder, {"jobs/jobs.py": "\n".join(lines), **files})
    project = load_folder(folder)
    list(project.jobs())
    warnings = {problem.line: problem.message for problem in project.ignored}
    expected = {line: word for line, word in enumerate(lines.values(), 1) if word}
    assert {line: word for line, word in expected.items() if word in warnings.pop(line, "")} == expected
    assert warnings == {}


@pytest.mark.parametrize(
    ("line", "imports"), [("", 1), ("open('optimus.yaml') if os.path.exists('optimus.yaml') else 0", 2)]
)
def test_a_file_is_imported_again_only_if_its_task_lacks_what_it_has_read(
    folder: Path, line: str, imports: int
) -> None:
    log = folder.parent / "log"
    write(
        folder,
        {"jobs/jobs.py": f"import prime, os\nopen('{log}', 'a').write('x')\n{line}\n@prime.job\ndef load(): ..."},
    )
    assert (len(list(load_folder(folder).jobs())), len(log.read_text())) == (1, imports)


def test_a_function_that_takes_the_batches_of_a_cursor_needs_all_its_ticks(folder: Path) -> None:
    functions = {
        "poll()": f"{DAILY}, state={{'last': 0}}",
        "clean(poll)": "after='poll', window=None",
        "store(clean)": "after='clean'",
        "build()": "after='poll'",
        "report(build)": "after='build'",
        "newest(poll)": "after='poll', behavior={'needs_ticks': 'latest'}",
        "counter(poll)": "after='poll', state={'count': 0}",
    }
    text = "".join(f"@prime.job({keys})\ndef {head}: return 1\n" for head, keys in functions.items())
    below = "import prime\n@prime.job(after='poll')\ndef by_folder(poll): ..."
    write(folder, {"jobs/a_jobs.py": f"import prime\n{text}", "jobs/b/b_jobs.py": below})
    write(folder, {"jobs/b/this.yaml": "behavior: {needs_ticks: latest}"})
    assert {name for name, job in jobs_of(folder).items() if job.behavior.needs_ticks == "all"} == {"clean", "store"}


def test_a_function_takes_the_named_headers_of_its_webhook(folder: Path) -> None:
    trigger = {"webhook": {"secret": "HOOK", "headers": ["X-Topic"]}}
    write(folder, {"jobs/a_jobs.py": f"import prime\n@prime.job(trigger={trigger})\ndef order(event, headers): ..."})
    assert jobs_of(folder)["order"].params["headers"].type == "json"


def test_only_the_beginning_of_a_huge_list_of_times_is_read(folder: Path) -> None:
    times = "['2026-03-01T06:00:00'] * 1_000_000 + [object()]"
    write(folder, {"jobs/a_jobs.py": f"import prime\n@prime.job(times={times}, start='2026-01-01')\ndef close(): ..."})
    errors = prime("job", "validate", "-o", "json", folder=folder).json()["errors"]
    assert [error["key"] for error in errors] == ["schedule.times"]


def test_a_template_in_args_that_would_stay_literal_is_rejected(folder: Path) -> None:
    job = "import prime\n@prime.job(args={'text': '{{ .START_DATE }}'})\ndef load(text): ..."
    write(folder, {"jobs/jobs.py": job})
    assert "START_DATE" in reported(folder, "errors")[2]


def test_a_small_number_as_lookback_is_rejected(folder: Path) -> None:
    lookbacks = ("3", "1.5", "86400", "'3d'", "datetime.timedelta(days=3)")
    jobs = [f"prime.job(load, name='job{n}', {DAILY}, window='1d', lookback={one})" for n, one in enumerate(lookbacks)]
    write(folder, {"jobs/jobs.py": "\n".join(("import datetime, prime", "def load(run): ...", *jobs))})
    assert reported(folder, "errors").keys() == {3, 4}


def test_a_number_without_a_unit_is_refused_for_other_durations(folder: Path) -> None:
    keywords = ("window=1", "task={'timeout': 30}", "behavior={'start_within': 2}", "approval={'within': 3}")
    jobs = [f"prime.job(load, name='job{n}', {DAILY}, {one})" for n, one in enumerate(keywords)]
    write(folder, {"jobs/jobs.py": "\n".join(("import prime", "def load(run): ...", *jobs))})
    assert reported(folder, "errors").keys() == {3, 4, 5, 6}
