"""The CLI's client, `prime.Client` and plain HTTP get the same results and errors from the same jobs."""

import hashlib
import os
import uuid
from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest

from prime import _client
from tests.e2e.clients import CommandLineClient, PlainHttp, PythonClient, Rejected, Unsuccessful
from tests.e2e.value_jobs import Project
from tests.framework.waiting import until
from tests.plugins.attempts import write

JOBS = """
import hashlib

ASKED = {"text": "Go on?"}


@prime.job(**KEYS)
def value(kind: str):
    return {"day": {"day": date(2025, 3, 1)}, "none": None, "empty": {}, "mixed": [0, 1.5, "Grüße", False]}[kind]


@prime.job(**KEYS)
def echo(text: str, count: int = 1):
    return [text, count]


@prime.job(**KEYS)
def ending(how: str):
    raise {"skip": prime.Skip("no rows"), "fail": prime.Fail("unknown customer"), "raise": KeyError("amount")}[how]


@prime.job(**KEYS)
def digest(sheet: prime.File, note: str = ""):
    return [hashlib.sha256(sheet.path.read_bytes()).hexdigest(), note]


@prime.job(artifacts=["reports/*"], **KEYS)
def export():
    Path("reports").mkdir()
    Path("reports/Q1 #2.txt").write_text("done")
    Path("rows.bin").write_bytes(bytes(range(256)))
    return prime.File("rows.bin")


def draft():
    return 122


@prime.step(approval=ASKED)
def reviewed(draft):
    return draft + 1


@prime.job(steps=[draft], **KEYS)
def unasked(draft):
    return {"published": draft}


@prime.job(approval=ASKED, **KEYS)
def asked_alone():
    return {"published": 1}


@prime.job(steps=[draft], approval=ASKED, **KEYS)
def asked_last(draft):
    return {"published": draft}


@prime.job(steps=[draft, reviewed], **KEYS)
def asked_midway(reviewed):
    return {"published": reviewed}


@prime.job(**KEYS, api=True)
def hand_over():
    from datetime import timedelta

    with open("sheet.csv", "w") as file:
        file.write("a,b")
    return prime.Client().run("digest", params={"sheet": prime.File("sheet.csv")}, start_at=timedelta(hours=1))
"""
SCRIPT = """
version: 3
name: script
owner: me
task:
  name: shell
  config:
    SCRIPT: |
      echo '{"rows": 3}' > "$JOB_DIR/out/outputs.json"
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    project = Project(tmp_path_factory.mktemp("clients"), JOBS)
    write(project.root, {"jobs/script/job.yaml": SCRIPT})
    project.start()
    try:
        project.apply()
        yield project
    finally:
        project.agent.leave()


@pytest.fixture(params=[CommandLineClient, PythonClient, PlainHttp])
def client(request, shop):
    return request.param(shop.agent.url)


def failure_of(kind, call, *arguments, **options):
    with pytest.raises(kind) as raised:
        call(*arguments, **options)
    return raised.value.args


def wait_for_question(shop, run):
    def asks():
        return any(step["reason"] == "approval" for step in shop.client.request(f"runs/{run}")["run"]["instances"])

    until(asks, "the run waits for approval")


def test_a_result_is_plain_json(client):
    expected = {"day": {"day": "2025-03-01"}, "none": None, "empty": {}, "mixed": [0, 1.5, "Grüße", False]}
    runs = {kind: client.start("value", {"kind": kind}) for kind in expected}
    assert {kind: client.result(run) for kind, run in runs.items()} == expected


def test_a_task_uploads_a_file_that_it_has_written_for_a_run_after_a_delay(shop):
    run = shop.client.request(f"runs/{shop.client.result(shop.client.run('hand_over'))}")["run"]
    delay = datetime.fromisoformat(run["start_at"]) - datetime.fromisoformat(run["created_at"])
    assert timedelta(minutes=59) < delay <= timedelta(hours=1)
    assert run["params"]["sheet"]["size"] == 3


def test_the_result_of_a_script_is_its_outputs(client):
    assert client.result(client.start("script")) == {"rows": 3}


def test_the_last_step_gives_the_result(client):
    assert client.result(client.start("unasked")) == {"published": 122}


@pytest.mark.parametrize(("job", "published"), [("asked_alone", 1), ("asked_last", 122), ("asked_midway", 123)])
def test_an_approval_does_not_change_which_step_gives_the_result(client, shop, job, published):
    run = client.start(job)
    wait_for_question(shop, run)
    shop("run", "approve", run)
    assert client.result(run) == {"published": published}


def test_a_skipped_run_has_an_empty_result_and_a_failed_one_an_error(client):
    skipped, failed, raised = (client.start("ending", {"how": how}) for how in ("skip", "fail", "raise"))
    assert client.result(skipped) is None
    assert failure_of(Unsuccessful, client.result, failed) == ("failed", "unknown customer")
    assert failure_of(Unsuccessful, client.result, raised) == ("failed", "KeyError: 'amount'")


def test_a_cancelled_run_has_no_result(client, shop):
    run = client.start("asked_alone")
    shop("run", "cancel", run)
    assert failure_of(Unsuccessful, client.result, run) == ("cancelled", None)


def test_a_rejection_has_a_status_and_a_code(client):
    assert failure_of(Rejected, client.start, "nothing") == (404, "unknown_job")
    assert failure_of(Rejected, client.result, "r-0000000000000000") == (404, "unknown_run")
    for params in ({}, {"text": "a", "count": "many"}, {"text": "a", "other": 1}):
        assert failure_of(Rejected, client.start, "echo", params) == (422, "params_invalid")


def test_a_key_gives_the_same_run_to_every_client_and_only_for_the_same_request_p2(client, shop):
    key = str(uuid.uuid4())
    run = PlainHttp(shop.agent.url).start("echo", {"text": "a"}, key)
    assert client.start("echo", {"text": "a"}, key) == run
    assert failure_of(Rejected, client.start, "echo", {"text": "b"}, key) == (422, "idempotency_conflict")


def test_each_request_without_a_key_gets_a_run_that_its_params_can_find(client):
    text = f"Grüße & a=b {uuid.uuid4()}"
    first, second = (client.start("echo", {"text": text, "count": 2}) for _ in range(2))
    assert client.find("echo", "text", text) == [second, first]
    assert client.result(first) == [text, 2]


@pytest.mark.parametrize("data", [b"", bytes(range(256)) * 3000], ids=["empty", "several pieces"])
def test_an_upload_arrives_whole_and_can_be_repeated_or_reused(client, tmp_path, data):
    sheet = tmp_path / "Q1 & Grüße.csv"
    sheet.write_bytes(data)
    key, digest = str(uuid.uuid4()), hashlib.sha256(data).hexdigest()
    run = client.start("digest", {"sheet": sheet}, key)
    assert client.start("digest", {"sheet": sheet}, key) == run
    assert client.result(run) == [digest, ""]
    assert client.result(client.start("digest", {"note": "again"}, params_from=run)) == [digest, "again"]


def test_a_returned_file_and_the_artifacts_can_be_downloaded(client, tmp_path):
    run = client.start("export")
    assert client.returned_file(run) == bytes(range(256))
    assert client.artifacts(run, tmp_path) == {"reports/Q1 #2.txt": b"done"}


@pytest.mark.parametrize("is_modified", [False, True])
def test_the_python_client_warns_if_a_file_is_modified_during_its_upload(tmp_path, capsys, is_modified):
    sheet = tmp_path / "sheet.csv"
    sheet.write_bytes(bytes(600_000))
    with sheet.open("rb") as file:
        pieces = iter(_client._Upload(file, 600_000))
        first = next(pieces)
        if is_modified:
            os.utime(sheet, (0, 0))
        assert first + b"".join(pieces) == sheet.read_bytes()
    assert ("sheet.csv" in capsys.readouterr().err) == is_modified


def test_the_warning_about_a_modified_upload_needs_no_stderr(tmp_path, monkeypatch):
    sheet = tmp_path / "sheet.csv"
    sheet.write_bytes(b"rows")
    monkeypatch.setattr("sys.stderr", None)
    with sheet.open("rb") as file:
        pieces = iter(_client._Upload(file, 4))
        assert next(pieces) == b"rows"
        os.utime(sheet, (0, 0))
        assert list(pieces) == []


@pytest.mark.parametrize("has_stderr", [False, True])
def test_the_python_client_starts_a_run_whatever_has_replaced_stderr(shop, monkeypatch, has_stderr):
    lines = []
    monkeypatch.setattr("sys.stderr", SimpleNamespace(write=lines.append) if has_stderr else None)
    client = PythonClient(shop.agent.url)
    assert client.result(client.start("echo", {"text": "a", "count": 2})) == ["a", 2]
    _client._print_warnings(["a note", "warning: a risk"])
    assert lines == (["warning: a risk\n"] if has_stderr else [])
