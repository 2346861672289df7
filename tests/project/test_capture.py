"""The file of a capture, its secrets, and the guards that keep it from being sent."""

from __future__ import annotations

import ast
import json
import subprocess
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import pytest

from agent.project.airflow.capture.content import read_capture
from agent.project.airflow.capture.frame import Damaged
from agent.project.airflow.capture.script import MARK
from agent.project.airflow.capture.values import environment_of, secrets_of
from agent.project.airflow.listed_runs import ticks_by_end
from agent.project.capture_marks import is_capture
from agent.project.folder import load_folder
from agent.project.sent_files import Packer
from tests.cli.terminal import prime
from tests.plugins.attempts import write
from tests.project.captures import captured

TEXT = captured(variables={"token": f"pw-of-shop\n{MARK}format 2 ", "town": "Köln"})


def test_the_script_is_python_3_8_and_names_a_python_without_airflow() -> None:
    script = prime("capture").out
    ast.parse(script, feature_version=(3, 8))
    done = subprocess.run([sys.executable, "-"], input=script, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, "cannot import Airflow" in done.stderr) == (1, "", True)
    assert not is_capture(script.encode())


@pytest.mark.parametrize(
    "passed",
    [
        lambda text: f'Defaulted container "scheduler"\n{text}{{"event": "bye"}}'.encode(),
        lambda text: text.replace("\n", "\r\nWARNING - old setting\r\n").encode(),
        lambda text: "".join(f"[2026-03-05] INFO - {line}\n" for line in text.splitlines()).encode(),
        lambda text: b"\xff\x1b[0m" + text.rstrip().encode() + b"command terminated",
        lambda text: text.encode("utf-8-sig"),
    ],
)
def test_a_capture_is_read_among_log_lines(passed: Callable[[str], bytes]) -> None:
    assert read_capture(passed(TEXT)) == read_capture(TEXT.encode())


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
def test_a_capture_that_is_not_utf8_is_refused(encoding: str) -> None:
    with pytest.raises(Damaged, match="UTF-8"):
        read_capture(TEXT.encode(encoding))


def test_a_capture_that_is_cut_off_anywhere_is_refused() -> None:
    whole = TEXT.rstrip().encode()
    for cut in range(1, len(whole)):
        for part in (whole[:cut], whole[cut:]):
            with pytest.raises(Damaged) as refusal:
                read_capture(part)
            assert "pw-of" not in str(refusal.value)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "is empty"),
        ("Traceback (most recent call last)", "contains no capture"),
        (TEXT[:200], "last line is missing"),
        (TEXT.partition("\n")[2], "first line is missing"),
        (TEXT + TEXT, "2 captures"),
        (TEXT.replace("pw-of-shop", "***"), "checksum"),
        (TEXT.replace("format 2\n", "format 3\n"), "format 3"),
        (captured(pools={"pw-of": "pw-of"}), "not the output"),
    ],
)
def test_a_damaged_capture_creates_no_project_and_names_the_cause(tmp_path: Path, text: str, cause: str) -> None:
    write(tmp_path, {"file": text.encode(), "shop/dags/a.py": b""})
    done = prime("init", "--capture", "../file", folder=tmp_path / "shop")
    assert (done.code, cause in done.err, "pw-of" in done.err) == (2, True, False)
    assert not (tmp_path / "shop/prime.yaml").exists()


def test_tasks_get_the_variables_of_the_project_and_none_of_the_pod() -> None:
    plain = {"REGION": "eu-west-1", "CRON": "0 * * * *", "KEY_FILE": "/keys/a.json", "DB_PORT": "5432", "EMPTY_KEY": ""}
    secret = {
        "API_TOKEN": "a",
        "DB_PW": "sesame",
        "LOGIN": "Tr0ub4dor",
        "HEROKU": "123e4567-e89b-12d3-a456-426614174000",
        "COMMAND": "psql -W open-sesame",
        "GREETING": "{{ a }}",
    }
    of_pod = {"HOSTNAME": "a", "GPG_KEY": "b", "PG_SERVICE_HOST": "c", "PG_PORT": "tcp://c:1", "PG_PORT_1_TCP": "d"}
    text = captured(
        environment=plain | secret | of_pod,
        settings={"smtp.smtp_host": "mail", "smtp.smtp_password": "e", "webserver.workers": "2"},
        files={"/keys/a.json": "KEY_FILE"},
        connections={"db": {"password": "open-sesame"}},
    )
    assert environment_of(read_capture(text.encode())) == (
        plain | {"AIRFLOW__SMTP__SMTP_HOST": "mail", "AIRFLOW__WEBSERVER__WORKERS": "2"},
        secret | {"AIRFLOW__SMTP__SMTP_PASSWORD": "e"},
    )


@pytest.mark.parametrize(
    ("value", "environment", "stored"),
    [
        ("sesame", {}, {"connections": {"db": {"password": "sesame"}}}),
        ("load -p open-sesame", {}, {"connections": {"db": {"extra": '{"client_secret": "open-sesame"}'}}}),
        ("load -p open-sesame", {}, {"variables": {"shop": '{"login": {"password": "open-sesame"}}'}}),
        ("load -p open-sesame", {}, {"variables": {"api_key": "open-sesame"}}),
        ("load -p open-sesame", {"AIRFLOW_CONN_DB": '{"password": "open-sesame"}'}, {}),
        ("load -p open-sesame", {"AIRFLOW_VAR_DB_PASSWORD": "open-sesame"}, {}),
        ("load -p open-sesame", {"SHOP_SECRET": "open-sesame"}, {}),
    ],
)
def test_a_copy_of_a_password_is_a_secret(value: str, environment: dict[str, str], stored: dict[str, object]) -> None:
    text = captured(environment={"COPY": value, "REGION": "eu-west-1", **environment}, **stored)
    plain, secret = environment_of(read_capture(text.encode()))
    assert (secret.get("COPY"), plain["REGION"]) == (value, "eu-west-1")


def test_the_environment_beats_the_database_and_a_bad_value_spares_the_others() -> None:
    text = captured(
        environment={"AIRFLOW_VAR_STAGE": "live"},
        variables={"stage": "old", "eu-orders": "1", "eu_orders": "2", "large": "x" * 70_000},
        connections={"my-db": {"conn_type": "postgres", "password": "123"}},
    )
    values, keys, refused = secrets_of(read_capture(text.encode()))
    assert json.loads(values.pop("AIRFLOW_CONN_MY_DB")) == {"conn_type": "postgres", "password": "123"}
    assert (values, keys["AIRFLOW_CONN_MY_DB"], len(refused)) == ({"AIRFLOW_VAR_STAGE": "live"}, "my-db", 2)


@pytest.mark.parametrize("data", [TEXT.encode(), TEXT[40:].encode(), TEXT.encode("utf-16")])
def test_no_job_sends_a_capture_under_any_name(tmp_path: Path, data: bytes) -> None:
    project = b"version: 1\nproject: {name: shop}\nnamespaces: [{name: main, job: {path: jobs}}]"
    write(tmp_path, {"optimus.yaml": project, "lib/a.csv": data, "jobs/a/job.yaml": b"", "jobs/a/assets/b": data})
    packed, (message,) = Packer(tmp_path).pack("", ["lib"])
    assert (packed, "lib/a.csv is an Airflow capture" in message) == ({}, True)
    folder = load_folder(tmp_path)
    assert [job.file.assets for job in folder.jobs()] == [{}]
    assert "jobs/a/assets/b" in [problem.file for problem in folder.problems]


def test_a_run_of_a_timetable_that_lags_behind_its_data_gets_its_own_tick() -> None:
    job = """
    version: 3
    name: lagging
    owner: a
    schedule: {start_date: "2026-03-01", times: ["2026-03-04T06:00:00Z", "2026-03-05T06:00:00Z"]}
    task: {name: shell, window: {size: 1d, shift_by: -2d, truncate_to: d}}
    """
    assert ticks_by_end(job)[datetime(2026, 3, 3, tzinfo=UTC)] == datetime(2026, 3, 5, 6, tzinfo=UTC)
