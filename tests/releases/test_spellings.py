"""Dates, durations, booleans and sizes mean what they meant in 0.26.0, and its agents can read the newer spellings."""

from __future__ import annotations

import json
import random
import subprocess
from collections import Counter
from datetime import date
from pathlib import Path

import pytest

from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.jobspec import written_values as places
from tests.releases import read_values
from tests.releases.installations import Installation, unpack_earlier

pytestmark = pytest.mark.system
SEPARATE_PARSERS = "b4dbbe48"  # 0.26.0


@pytest.fixture(scope="module")
def earlier(tmp_path_factory: pytest.TempPathFactory) -> Installation:
    return Installation(unpack_earlier(tmp_path_factory.mktemp("earlier"), SEPARATE_PARSERS))


def read_earlier(earlier: Installation, cases: list[tuple[str, str]]) -> list:
    with earlier.python(Path(read_values.__file__).read_text()) as program:
        return json.loads(program.communicate(json.dumps(cases))[0])


def a_duration(draw: random.Random) -> str:
    numbers = ("0", "1", "2", "07", "24", "90", "1.5", ".5", "3.", "0.0000001", "200000", "")
    units = (*"hhhmmmssdddwwMMy", "ms", "us", "µs", "ns", "D", "H", "min", " days", " hours ", " ", "", "h-", "M ")
    parts = (draw.choice(numbers) + draw.choice(units) for _ in range(draw.choice((1, 1, 1, 2, 2, 3))))
    return draw.choice((*[""] * 9, "-", "+", "P", "PT")) + "".join(parts)


def a_date(draw: random.Random) -> str:
    year = draw.choice(("2026", "2026", "2024", "1999", "0001", "9999", "26"))
    month = draw.choice(("03", "03", "02", "12", "3", "13", "W09"))
    day = draw.choice(("01", "01", "29", "31", "1", " 1", "7"))
    clocks = ("T02:30", " 02:30:15", "T02", "T0230", "T02:30:15.250", "t02:30", "_02:30", " 2:30", "T24:00")
    clock = draw.choice(clocks) + draw.choice(("", "", "Z", "+05:30", "-0800")) if draw.random() < 0.4 else ""
    return draw.choice(("-", "-", "-", "", "/")).join((year, month, day)) + clock


def a_boolean(draw: random.Random) -> str:
    word = draw.choice(("true", "false", "yes", "no", "on", "off", "y", "n", "1", "0", "t", "2"))
    return draw.choice((str, str, str.upper, str.title))(word)


def a_size(draw: random.Random) -> str:
    number = draw.choice(("1", "20", "512", "1.5", "1e3", "1_000", "0", "-1", "20 ", ""))
    return number + draw.choice(("", "k", "K", "Ki", "M", "Mi", "G", "Gi", "T", "E", "Ei", "GB", "GiB", "m", "b", "i"))


def drawn_cases(seed: int) -> list[tuple[str, str]]:
    draw = random.Random(seed)
    kinds = (
        (a_duration, ("time setting", "--since"), (*places.DURATIONS, *places.WINDOWS, "behavior.lookback")),
        (a_date, ("--day", "--since", "--until", "date param"), places.DATES),
        (a_boolean, ("boolean setting", "boolean param"), (*places.BOOLEANS, "string default")),
        (a_size, ("size setting",), places.SIZES),
    )
    cases = []
    for a_text, readers, keys in kinds:
        cases += [(reader, a_text(draw)) for reader in readers for _ in range(1500)]
        cases += [("job", places.job_text(key, a_text(draw))) for key in keys for _ in range(150)]
    return list(dict.fromkeys(cases))


def is_misread_date(reader: str, text: str) -> bool:
    """Return whether 0.26.0 left out the day, because it took only YYYY-MM-DD for a date."""
    try:
        date.fromisoformat(text)
    except ValueError:
        return False
    return reader == "--until" and len(text) < len("2026-03-01")


def test_every_text_that_was_accepted_keeps_its_value_and_new_ones_are_stored_readably(earlier: Installation) -> None:
    cases = drawn_cases(seed=1)
    accepted = Counter()
    new_jobs = []
    for (reader, text), before in zip(cases, read_earlier(earlier, cases), strict=True):
        value = read_values.read(reader, text)
        if before is None:
            new_jobs += [value] if reader == "job" and value else []
            continue
        accepted[reader] += 1
        if is_misread_date(reader, text):
            before = before.replace("T00:00:00Z", "T23:59:59.999000Z")
        is_age = reader == "--since" and isinstance(before, float)
        assert value == (pytest.approx(before, abs=0.5) if is_age else before), (reader, text)
    assert accepted.keys() == read_values.READERS.keys()
    assert accepted["job"] > 300
    assert len(new_jobs) > 300
    assert read_earlier(earlier, [("job", job["yaml"]) for job in new_jobs]) == new_jobs


OLD_SPELLINGS = {
    "behavior.notify[].config": "90m0s",
    "behavior.lookback": "1w",
    "schedule.interval": " 1440m",
    "schedule.except": "20260301, 2026-W10-1",
    "schedule.start_date": "2026-03-01 02:00Z",
    "v1 size": "1M 24h",
    "v2 size": "1m",
    "task.window.size": "024h",
    "behavior.expect_gaps": "Yes",
    "metadata.resource.request.memory": "1.50Mi",
    "string default": "False",
    "json default": "{purge: False}",
}
PROJECT = "project: {name: shop, config: {logs.keep: 720h0m}}\nnamespaces: [{name: a, job: {path: jobs}}]"
CHANNEL = ", channels: ['slack://#data']"
PARAMS = "params: {dry: {type: boolean, default: true}, day: {type: date, default: 2026-01-01}}"


@pytest.mark.e2e
def test_a_project_plans_no_change_and_an_earlier_agent_gets_normalised_options(earlier, tmp_path: Path) -> None:
    root = tmp_path / "shop"
    texts = [places.job_text(key, value) for key, value in OLD_SPELLINGS.items()]
    for number, text in enumerate([places.job_text("revision_since", "2026-01-01") + PARAMS, *texts]):
        text = text.replace("name: job", f"name: job{number}").replace("shell", "shell, config: {SCRIPT: 'true'}")
        (root / f"jobs/job{number}").mkdir(parents=True)
        (root / f"jobs/job{number}/job.yaml").write_text(text.replace("on: sla_miss", "on: sla_miss" + CHANNEL))
    (root / "optimus.yaml").write_text(PROJECT)
    agent = AgentProcess(tmp_path / "data", "--executors", "process")

    def ask(*words: str):
        return prime("--host", agent.url, *words, folder=root)

    agent.prefix = earlier.prefix()
    agent.start()
    try:
        subprocess.run([*earlier.prefix(), *PROGRAM, "--host", agent.url, "job", "apply"], cwd=root, check=True)
        params = ("--param", "dry=False", "--param", "day=1 Mar 2026")
        run = ask("job", "run", "job0", "--day", "2026/3/1", *params, "-o", "json").json()["run"]
        assert ask("run", "show", run["id"], "-o", "json").json()["params"] == {"dry": False, "day": "2026-03-01"}
        assert ask("replay", "create", "job0", "20260301", "--dry-run").code == 0
        relative = ask("job", "run", "job0", "--day", "yesterday")
        assert (relative.code, "give a date" in relative.err) == (4, True)
        agent.stop()
        agent.prefix = []
        agent.start()
        plan = ask("job", "plan")
        assert plan.code == 0, plan
        assert "write false" in plan.out + plan.err
    finally:
        agent.leave()
