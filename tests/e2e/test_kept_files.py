"""Kept files and held changes on a real agent, judged by what tasks find in their folders."""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
import sys
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from agent.security.keyring import Keyring
from tests.cli.terminal import Answer, prime
from tests.e2e import dying_saver
from tests.e2e.agents import AgentProcess
from tests.framework.waiting import until
from tests.project.trees import write

pytestmark = [pytest.mark.system, pytest.mark.e2e]

SEND = 'echo "$PRIME_RUN_ID" >> sent.txt; wc -l < sent.txt >> "$SEEN"'
SENDS = {"run": SEND, "keep": ["sent.txt"]}
WAIT = 'touch "$SEEN.waiting"; until [ -e "$SEEN.go" ]; do sleep 0.05; done'
KILLED_WRITER = """\
import os, signal, sqlite3, sys
db = sqlite3.connect("rows.db", isolation_level=None)
db.executescript(f"PRAGMA journal_mode={sys.argv[1]}; PRAGMA cache_size=1; CREATE TABLE IF NOT EXISTS t (x)")
db.execute("INSERT INTO t VALUES ('committed')")
db.execute("BEGIN")
db.executemany("INSERT INTO t VALUES (?)", [["x" * 1000]] * 500)
os.kill(os.getpid(), signal.SIGKILL)
"""
COUNT = (
    """python3 -c 'import sqlite3; print(*sqlite3.connect("rows.db").execute("SELECT count(*) FROM t").fetchone())'"""
)


class Project:
    """A project of its own on an agent. Its tasks append to the file $SEEN."""

    def __init__(self, agent: AgentProcess, root: Path) -> None:
        self.agent = agent
        self.name = root.name.replace("_", "-").lower()
        self.folder = root / "project"
        self.log = root / "seen"
        self.log.touch()

    @property
    def seen(self) -> list[str]:
        return self.log.read_text().split()

    def prime(self, *words: str | Path) -> Answer:
        return prime("--host", self.agent.url, *words, folder=self.folder)

    def must(self, *words: str | Path) -> Answer:
        done = self.prime(*words)
        assert done.code == 0, done
        return done

    def write(self, config: dict | None = None, **jobs: dict) -> None:
        jobs = {name: {"env": {"SEEN": str(self.log)}, **job} for name, job in jobs.items()}
        project = {"name": self.name, "config": config or {}}
        write(self.folder, {"prime.yaml": json.dumps({"project": project, "jobs": jobs})})

    def apply(self, config: dict | None = None, **jobs: dict) -> None:
        self.write(config, **jobs)
        self.must("job", "apply")

    def start(self, job: str) -> str:
        return self.agent.client().post(f"/api/v1/projects/{self.name}/jobs/{job}/runs", {})["run"]["id"]

    def run(self, job: str) -> str:
        """Return "success", or the error of each attempt that has failed."""
        run = self.agent.wait_final(self.start(job))
        attempts = (attempt for instance in run["instances"] for attempt in instance["attempts"])
        return run["state"] if run["state"] == "success" else "\n".join(one["message"] for one in attempts)

    def problems(self) -> dict:
        done = self.prime("problems", "--project", self.name, "--strict", "-o", "json")
        assert done.code == bool(done.json()["findings"])
        return done.json()

    def counts(self) -> dict[str, int]:
        return {finding["kind"]: finding["count"] for finding in self.problems()["findings"]}

    def files(self, *words: str) -> list[str]:
        return [file["path"] for file in self.must("files", "list", *words, "-o", "json").json()["files"]]


@pytest.fixture(scope="module")
def shared_agent(tmp_path_factory):
    agent = AgentProcess(tmp_path_factory.mktemp("kept") / "data", "--executors", "process", "--slots", "4")
    agent.start()
    yield agent
    agent.leave()


@pytest.fixture
def project(shared_agent, tmp_path) -> Project:
    return Project(shared_agent, tmp_path)


@pytest.mark.parametrize(
    ("cure", "counts"),
    [
        ({"keep": ["sent.txt"]}, "123"),
        ({"allow": ["new_files"]}, "111"),
        ({"artifacts": ["*.txt"]}, "111"),
        ({"workdir": "shared"}, "111"),
    ],
)
def test_a_left_file_holds_its_job_until_the_applied_job_says_what_it_is(project, cure, counts):
    job = {"run": SEND, "retries": 2, "retry_delay": "0s"}
    project.apply(send=job)
    assert "`keep: [sent.txt]`" in project.run("send")
    assert "prime files rm --held send" in project.run("send")
    assert (project.seen, project.files(), project.files("--held", "send")) == (["1"], [], ["sent.txt"])
    project.apply(send=job | cure)
    assert [project.run("send"), project.run("send"), "".join(project.seen)] == ["success", "success", counts]


@pytest.mark.parametrize(("cure", "counts"), [({"keep": ["sent.txt"]}, "123"), ({"allow": ["new_files"]}, "111")])
def test_a_run_that_was_held_back_can_be_retried_with_its_own_version_once_the_job_is_settled(project, cure, counts):
    project.apply(send={"run": SEND})
    project.run("send")
    run_id = project.start("send")
    assert project.agent.wait_final(run_id)["state"] == "failed"
    project.apply(send={"run": SEND} | cure)
    project.must("run", "retry", run_id)
    project.must("run", "wait", run_id)
    assert (project.run("send"), "".join(project.seen)) == ("success", counts)


def test_a_held_job_is_a_problem_until_the_applied_job_settles_its_changes(project):
    project.apply(send={"run": SEND})
    project.run("send")
    [held] = project.problems()["failing_jobs"]
    assert (held["job"], "`keep: [sent.txt]`" in held["why"], bool(held["held_run"])) == ("send", True, True)
    assert "`prime files rm --held send`" in project.must("problems", "--project", project.name).out
    project.must(*held["command"].split()[1:])
    project.apply(send=SENDS)
    assert project.counts() == {}


def test_a_held_job_is_not_listed_beside_the_ticks_that_it_has_failed(project):
    schedule = {"interval": "0 2 * * *", "start_date": "2024-03-01", "end_date": "2024-03-03"}
    project.apply(send={"run": SEND, "behavior": {"needs_ticks": "all"}, "schedule": schedule, "window": "1d"})
    project.run("send")
    assert project.counts() == {"failing_jobs": 1}
    project.prime("backfill", "send", "--day", "2024-03-01", "--yes", "--wait")
    assert project.counts() == {"missing": 1}
    project.must("problems", "dismiss", "--problem", project.problems()["problems"][0]["id"], "--reason", "unused")
    assert project.counts() == {"failing_jobs": 1}


@pytest.mark.parametrize(("more", "seen"), [("", ["1", "2"]), ("another\n", ["1"])])
def test_an_uploaded_copy_of_a_held_file_conflicts_only_if_it_differs(project, more, seen):
    project.apply(send={"run": SEND})
    project.run("send")
    project.must("files", "get", "--held", "send", "--dir", "../held")
    copy = project.folder.parent / "held/sent.txt"
    copy.write_text(copy.read_text() + more)
    project.must("files", "put", copy, "sent.txt")
    project.apply(send=SENDS)
    project.run("send")
    assert project.seen == seen


def test_a_job_that_is_recreated_in_another_namespace_does_not_leave_its_files_behind(project):
    def place(namespace: str, name: str) -> None:
        job = {"version": 3, "name": name, "owner": "me", "env": {"SEEN": str(project.log)}, **SENDS}
        write(project.folder, {f"{namespace}/{name}/job.yaml": json.dumps(job)})

    namespaces = [{"name": name, "job": {"path": name}} for name in ("one", "two", "three")]
    settings = json.dumps({"project": project.name, "namespaces": namespaces})
    write(project.folder, {"prime.yaml": settings, "two/README": "", "three/README": ""})
    place("one", "send")
    project.must("job", "apply")
    project.run("send")
    place("three", "other")  # the files in `one` are in use, so they are not this job's
    project.must("job", "apply")
    project.must("job", "delete", "send")
    (project.folder / "one/send").rename(project.folder / "two/send")
    refused = project.prime("job", "apply")
    assert (refused.code, "namespace one" in refused.err) == (4, True)
    project.must("files", "get", "--namespace", "one", "--dir", "../copy")
    project.must("files", "put", "../copy/sent.txt", "sent.txt", "--namespace", "two")
    project.must("job", "apply")
    assert (project.run("send"), project.seen) == ("success", ["1", "2"])


def test_the_settings_alone_cannot_enlarge_the_pool_of_two_writers(project):
    jobs = dict.fromkeys(("send", "mail"), SENDS | {"pool": "sent"})
    project.apply({"pool.sent": 1}, **jobs)
    project.write({"pool.sent": 2}, **jobs)
    refused = project.prime("project", "apply")
    assert (refused.code, "keeps sent.txt too" in refused.err) == (4, True)
    project.write({"pool.sent": 1, "pool.other": 2}, **jobs)
    project.must("project", "apply")
    project.apply({"pool.sent": 2}, send=jobs["send"], mail={"run": "true"})


def test_a_held_step_does_not_advise_a_mark_that_would_skip_the_later_steps(project):
    steps = {"send": {"run": SEND}, "tell": {"run": 'echo told >> "$SEEN"', "after": ["send"]}}
    project.apply(send={"steps": steps})
    said = project.run("send")
    assert ("prime run mark" in said, "prime run retry --latest" in said) == (False, True)
    project.apply(send={"steps": steps, "keep": ["sent.txt"]})
    project.must("run", "retry", "send", "--latest")
    project.must("run", "wait", "send")
    assert project.seen == ["1", "2", "told"]


def test_the_advice_for_a_dated_file_covers_the_next_ones(project):
    write(project.folder, {"data/README": ""})
    job = {"run": 'touch data/2024-03-0$(ls data | wc -l).csv; ls data | wc -l >> "$SEEN"', "files": ["data"]}
    project.apply(send=job)
    assert "`keep: [data]`" in project.run("send")
    project.apply(send=job | {"keep": ["data"]})
    assert (project.run("send"), project.seen) == ("success", ["2", "3"])


def test_a_slip_in_a_files_command_changes_nothing(project):
    project.apply(send=SENDS)
    write(project.folder, {"token.txt": "abc"})
    os.mkfifo(project.folder / "pipe")
    project.must("files", "put", "token.txt")
    slips = [("rm", ""), ("put", "token.txt", "."), ("put", "pipe"), ("put", "token.txt", "--namespace", "mian")]
    assert [project.prime("files", *words).code for words in slips] == [2, 2, 2, 2]
    assert (project.files(), project.files("--namespace", "mian")) == (["token.txt"], [])


def test_a_renamed_writer_is_told_how_to_take_over_its_files(project):
    project.apply(send=SENDS)
    project.run("send")
    project.write(mail=SENDS)
    assert "`prime job rename send mail`" in project.prime("job", "apply").err
    project.must("job", "rename", "send", "mail")
    project.must("job", "apply")
    assert (project.run("mail"), project.seen) == ("success", ["1", "2"])


def test_deleting_a_held_job_says_that_its_changes_are_gone(project):
    project.apply(send={"run": SEND})
    project.run("send")
    assert "held changes are discarded" in project.must("job", "delete", "send").err


@pytest.fixture
def webhook():
    """The address of a receiver, and the bodies that it has got."""
    bodies = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            bodies.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}", bodies
        server.shutdown()


def test_alerts_have_the_whole_advice_about_many_files(project, webhook):
    url, bodies = webhook
    names = " ".join(f"{letter * 50}.json" for letter in "abcde")
    rules = [{"on": on, "endpoints": [{"url": url}]} for on in ("failure", "problem")]
    schedule = {"interval": "0 2 * * *", "start_date": "2024-03-01", "end_date": "2024-03-03"}
    behavior = {"webhook": rules, "needs_ticks": "all"}
    project.apply(send={"run": f"touch {names}", "behavior": behavior, "schedule": schedule, "window": "1d"})
    project.prime("backfill", "send", "--day", "2024-03-01", "--yes", "--wait")
    until(
        lambda: (
            {json.loads(body)["event"] for body in bodies if "instead of retrying it" in body} == {"failure", "problem"}
        )
    )


def test_discarding_held_changes_loses_nothing_under_keep_and_fail_hooks_run_meanwhile(project):
    hook = {"hooktype": "fail", "run": 'echo hook >> "$SEEN"'}
    project.apply(send=SENDS | {"run": f"{SEND}; [ $(wc -l < sent.txt) != 1 ] || touch stray", "hooks": [hook]})
    assert "`keep: [sent.txt, stray]`" in project.run("send")
    assert project.run("send") != "success"
    project.must("files", "rm", "--held", "send")
    assert (project.run("send"), project.seen) == ("success", ["1", "hook", "hook", "2"])


def test_failed_and_cancelled_attempts_save_their_changes(project):
    project.apply(send=SENDS | {"run": f"{SEND}; exit 1"})
    assert project.run("send") != "success"
    project.apply(send=SENDS | {"run": f"{SEND}; sleep 600"})
    run_id = project.start("send")
    until(lambda: len(project.seen) == 2)
    refused = project.prime("files", "rm", "sent.txt")
    assert (refused.code, "files_in_use" in refused.err) == (4, True)
    project.must("run", "cancel", run_id)
    assert project.agent.wait_final(run_id)["state"] == "cancelled"
    project.apply(send=SENDS)
    assert (project.run("send"), project.seen) == ("success", ["1", "2", "3"])


@pytest.mark.parametrize("mode", ["delete", "wal"])
def test_a_killed_sqlite_writer_keeps_its_committed_rows_and_a_reader_may_recover_them(project, mode):
    write(project.folder, {"writer.py": KILLED_WRITER})
    writer = {"run": f"python3 writer.py {mode}", "files": ["writer.py"], "keep": ["rows.db"]}
    project.apply(writer=writer, reader={"run": f'{COUNT} >> "$SEEN"'})
    for _ in range(2):
        assert project.run("writer") != "success"
        assert (len(project.files()), project.run("reader")) == (2, "success")
    assert project.seen == ["1", "2"]
    project.must("files", "get", "rows.db", "--dir", "copy")
    with closing(sqlite3.connect(project.folder / "copy/rows.db")) as db:
        assert db.execute("SELECT count(*) FROM t").fetchall() == [(2,)]
    project.must("files", "put", "copy/rows.db", "rows.db", "--force")
    assert project.files() == ["rows.db"]  # the old journal would corrupt it


def test_python_tasks_keep_files_and_are_held_like_scripts(project):
    code = """\
import os
from pathlib import Path
import prime

@prime.job(env={"SEEN": "LOG"}, KEYS)
def count():
    with open(".env", "a") as file:
        file.write("x")
    with open(os.environ["SEEN"], "a") as seen:
        print(len(Path(".env").read_text()), file=seen)
""".replace("LOG", str(project.log))
    for keys, is_held in (("", True), ('keep=["."]', False), ('keep=["."]', False), ('keep=["."]', False)):
        write(
            project.folder, {"jobs/count_jobs.py": code.replace("KEYS", keys), "prime.yaml": f"project: {project.name}"}
        )
        project.must("job", "apply")
        assert (project.run("count") != "success") == is_held
    assert (project.seen, project.files()) == (["1", "2", "3", "4"], [".env"])


def test_other_jobs_read_kept_files_but_cannot_change_them_unnoticed(project):
    read = {"run": '(cat sent.txt || true) | wc -l >> "$SEEN"'}
    project.apply(
        send=SENDS,
        read=read,
        shared=read | {"workdir": "shared"},
        without=read | {"files": []},
        edit={"run": "echo more >> sent.txt"},
        hooked={"run": "true", "hooks": [{"hooktype": "post", "run": "echo more >> sent.txt"}]},
    )
    assert [project.run(job) for job in ("send", "read", "shared", "without")] == ["success"] * 4
    assert all("changed sent.txt" in project.run(job) for job in ("edit", "hooked", "hooked"))
    assert (project.run("send"), project.seen) == ("success", ["1", "1", "1", "0", "2"])
    assert project.must("files", "list", "-o", "json").json()["held_jobs"] == ["edit"]


def test_a_file_beyond_the_limit_holds_its_job_and_the_previous_version_stays_whole(project):
    project.apply(send=SENDS | {"run": f'{SEND}; [ ! -e "$SEEN.grow" ] || truncate -s 300M sent.txt'})
    assert project.run("send") == "success"
    project.log.with_suffix(".grow").touch()
    error = project.run("send")
    [left] = (project.agent.data_dir / "held").glob("*/in/sent.txt")
    assert (left.stat().st_size, str(left.parents[1]) in error) == (300 * 2**20, True)
    project.log.with_suffix(".grow").unlink()
    assert project.run("send") != "success"
    project.must("files", "rm", "--held", "send")
    assert (project.run("send"), project.seen) == ("success", ["1", "2", "2"])


def test_a_huge_scratch_file_does_not_cost_the_small_one_that_is_kept_later(project):
    job = {"run": f"{SEND}; truncate -s 300M .download; mv .download download"}
    project.apply(send=job)
    assert project.run("send") != "success"
    project.apply(send=job | {"keep": ["sent.txt"], "allow": ["new_files"]})
    assert (project.run("send"), project.seen) == ("success", ["1", "2"])
    shutil.rmtree(project.agent.data_dir / "held")


def test_two_writers_need_a_pool_with_one_slot_and_resizing_it_loses_no_change(project):
    jobs = {"slow": SENDS | {"run": f"{SEND}; {WAIT}"}, "fast": SENDS}
    project.write(**jobs)
    assert project.prime("job", "apply").code != 0
    project.apply({"pool.sent": 1}, **{name: job | {"pool": "sent"} for name, job in jobs.items()})
    project.must("pool", "set", "sent", "2")
    slow = project.start("slow")
    until(project.log.with_suffix(".waiting").exists)
    assert project.run("fast") == "success"
    project.log.with_suffix(".go").touch()
    assert project.agent.wait_final(slow)["state"] == "failed"
    project.must("files", "get", "--held", "slow")
    assert (project.folder / "sent.txt").read_text().split() == [slow]
    assert "something else has saved sent.txt" in project.run("slow")


def test_another_job_can_take_over_the_files_of_a_pruned_one_and_a_rollback_returns_them(project):
    project.apply(send=SENDS)
    assert project.run("send") == "success"
    project.write(mail=SENDS)
    assert "keeps sent.txt too" in project.prime("job", "apply", "--leave", "send").err
    assert project.prime("job", "plan", "--prune", "-o", "json").json()["warnings"] == []
    project.must("job", "apply", "--prune", "--yes")
    assert project.run("mail") == "success"
    project.must("job", "rollback", "--yes")
    assert (project.run("send"), project.seen) == ("success", ["1", "2", "3"])


@pytest.mark.parametrize("others", [{}, {"send": {"run": "true"}}], ids=["pruned", "edited"])
def test_a_job_takes_over_files_only_once_their_last_writer_has_finished(project, others):
    project.apply(send=SENDS | {"run": f"{SEND}; {WAIT}"})
    running = project.start("send")
    until(project.log.with_suffix(".waiting").exists)
    project.write(mail=SENDS, **others)
    refused = project.prime("job", "apply", "--prune", "--yes")
    project.log.with_suffix(".go").touch()
    assert (refused.code, running in refused.err) == (4, True)
    assert project.agent.wait_final(running)["state"] == "success"
    project.must("job", "apply", "--prune", "--yes")
    assert (project.run("mail"), project.seen) == ("success", ["1", "2"])


def test_pruning_a_held_job_cannot_drop_the_files_that_its_successor_keeps(project):
    project.apply(send={"run": SEND})
    project.run("send")
    project.write(mail=SENDS)
    refused = project.prime("job", "apply", "--prune", "--yes")
    assert (refused.code, "`prime job rename send mail`" in refused.err) == (4, True)
    project.must("job", "rename", "send", "mail")
    project.must("job", "apply")
    assert (project.run("mail"), project.seen) == ("success", ["1", "2"])


@pytest.mark.parametrize("was_uploaded", [False, True])
def test_a_file_that_primeignore_lists_is_not_left_behind_in_the_checkout(project, was_uploaded):
    write(project.folder, {"sent.txt": "a\nb\n"})
    if was_uploaded:
        project.apply(send=SENDS)
    project.write(send=SENDS)
    write(project.folder, {".primeignore": "*.txt\n"})
    assert [project.prime("job", verb).code for verb in ("plan", "apply")] == [4, 4]
    project.must("files", "put", "sent.txt")
    project.must("job", "apply")
    assert (project.run("send"), project.seen) == ("success", ["3"])


def test_a_clean_checkout_does_not_take_away_the_files_that_a_kept_folder_began_with(project):
    script = 'for id in 1 2 3; do [ -e sent/$id ] || { touch sent/$id; echo $id >> "$SEEN"; }; done'
    write(project.folder, {"sent/.gitkeep": "", "sent/1": "", "sent/2": "", "sent/old": ""})
    project.apply(send={"run": script, "keep": ["sent"], "files": ["."]})
    assert project.run("send") == "success"
    (project.folder / "sent/old").unlink()
    project.must("job", "apply")  # deleting some of them is an ordinary edit
    (project.folder / "sent").rename(project.folder.parent / "sent")
    write(project.folder, {"sent/.gitkeep": ""})
    assert project.prime("job", "apply").code == 4
    project.must("files", "put", "../sent/1", "sent/1")
    write(project.folder, {".primeignore": "sent/2\n"})
    project.must("job", "apply")
    assert (project.run("send"), project.seen) == ("success", ["3", "2"])


def test_an_uploaded_clone_has_its_history(project):
    project.write(send=SENDS)
    write(project.folder.parent, {"clone/.git/HEAD": "main", "clone/.tmp": "", "clone/.tmpl": "", "clone/q-shm": ""})
    write(project.folder.parent, {"clone/.venv/pyvenv.cfg": "", "clone/a.db-shm": "", "clone/a.db-wal": ""})
    project.must("files", "put", "../clone", "clone")
    assert project.files() == ["clone", "clone/.git", "clone/.git/HEAD", "clone/.tmpl", "clone/q-shm"]


def test_an_experiment_neither_saves_files_nor_holds_its_job(project):
    project.apply(send=SENDS, other={"run": "true"})
    assert project.run("send") == "success"
    assert project.prime("job", "run", "send", "--config", "SCRIPT=true").code == 4
    project.must("job", "run", "other", "--config", "SCRIPT=touch stray", "--wait")
    assert (project.run("other"), project.run("send"), project.seen) == ("success", "success", ["1", "2"])


def test_a_file_can_be_put_before_the_first_apply_and_local_runs_have_a_store_of_their_own(project):
    project.write(send=SENDS)
    write(project.folder.parent, {"old.txt": "a\nb\n"})
    project.must("files", "put", "../old.txt", "sent.txt")
    project.apply(send=SENDS)
    assert project.run("send") == "success"
    assert project.prime("job", "run", "send", "--local").code == 2  # as in CI, which has lost the store
    project.must("files", "put", "../old.txt", "sent.txt", "--local")
    for _ in range(2):
        project.must("job", "run", "send", "--local")
    assert (project.run("send"), project.seen) == ("success", ["3", "3", "4", "4"])
    assert not (project.folder / "sent.txt").exists()


def test_a_repeated_upload_replaces_newer_content_only_with_force(project):
    project.apply(send=SENDS)
    write(project.folder.parent, {"old.txt": "a\n"})
    put = ("files", "put", "../old.txt", "sent.txt")
    for _ in range(2):
        project.must(*put)
    project.run("send")
    refused = project.prime(*put)
    assert (refused.code, "file_exists" in refused.err) == (4, True)
    project.run("send")
    project.must(*put, "--force")
    project.run("send")
    assert project.seen == ["2", "3", "2"]


@pytest.mark.parametrize(("continues", "counts"), [(True, "234"), (False, "212")])
def test_a_job_moves_from_local_runs_to_a_cluster_only_once_its_files_are_decided(project, continues, counts):
    project.write(send=SENDS)
    write(project.folder, {"sent.txt": "a\n", ".primeignore": "sent.txt\n"})
    project.must("files", "put", "sent.txt", "--local")
    project.must("job", "run", "send", "--local")
    too_early = [("job", "plan"), ("job", "apply"), ("files", "put", "sent.txt")]
    assert [project.prime(*words).code for words in too_early] == [4, 4, 4]
    if continues:
        project.must("files", "get", "sent.txt", "--local", "--force")
        project.must("files", "put", "sent.txt")
    else:
        project.must("files", "rm", "sent.txt", "--local")
        (project.folder / "sent.txt").unlink()
    project.must("job", "apply")
    project.run("send")
    project.apply(send={**SENDS, "retries": 1})
    project.run("send")
    assert project.seen == list(counts)


def test_local_runs_do_not_stop_the_apply_of_a_job_that_the_cluster_has(project):
    project.apply(send=SENDS)
    write(project.folder.parent, {"old.txt": "a\n"})
    project.must("files", "put", "../old.txt", "sent.txt", "--local")
    project.apply(send={**SENDS, "retries": 1})
    assert (project.run("send"), project.seen) == ("success", ["1"])


@pytest.mark.parametrize("stage", dying_saver.STAGES)
def test_an_agent_that_dies_at_any_stage_of_a_save_saves_once(tmp_path, stage):
    agent = AgentProcess(tmp_path / "data", "--executors", "process")
    project = Project(agent, tmp_path)
    agent.prefix = [sys.executable, dying_saver.__file__, stage]
    agent.start()
    try:
        project.apply(send=SENDS)
        first = project.start("send")
        agent.wait_exit()
        agent.prefix = []
        agent.start()
        assert (agent.wait_final(first)["state"], project.run("send")) == ("success", "success")
        assert project.seen == ["1", "2"]
    finally:
        agent.leave()


def test_a_snapshot_restores_the_files_after_a_key_rotation_and_never_shows_them(tmp_path, start_agent):
    old = start_agent("old", "--executors", "process")
    project = Project(old, tmp_path)
    project.apply(send=SENDS, held={"run": "echo $((40 + 2))-token >> held.txt"})
    assert (project.run("send"), project.run("held") == "success") == ("success", False)
    key, snapshot = old.data_dir / "secret.key", tmp_path / "snapshot"
    first_keys = Keyring.open(key, create=False).ids

    def is_resealed() -> bool:
        snapshot.unlink(missing_ok=True)
        project.must("cluster", "snapshot", "save", snapshot)
        needed = prime("cluster", "snapshot", "inspect", snapshot, "-o", "json").json()["secret_keys"]
        return set(needed).isdisjoint(first_keys)

    for _ in range(2):
        assert prime("cluster", "key", "rotate", key).code == 0
    until(is_resealed, "the key of the files has a new key")
    assert prime("cluster", "key", "rotate", key).code == 0
    assert project.must("secret", "list", "-o", "json").json()["secrets"] == []
    old.stop()
    stored = (path for path in (snapshot, *old.data_dir.rglob("*")) if path.is_file())
    assert not [path for path in stored if b"42-token" in path.read_bytes()]

    restore = ("cluster", "snapshot", "restore", snapshot, "--data-dir", tmp_path / "new", "--secret-key", key)
    assert prime(*restore, "--assume-stopped").code == 0
    project.agent = start_agent("new", "--executors", "process")
    assert (project.run("send"), project.seen) == ("success", ["1", "2"])
    project.must("files", "get", "--held", "held")
    assert (project.folder / "held.txt").read_text() == "42-token\n"
