"""Runs cases through a `prime` program, as its user would, and collects everything that it says about each.

One agent serves all cases, one apply deploys a whole batch, and runs are requested over HTTP. The agent is that of
`prime dev` in a Git repository, as on a developer's machine.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from tests.scripts.cases import DAY, Case
from tests.scripts.checkout import Run, make_outside, make_repository, take_sent, write

LIMIT_S: Final = 120.0  # for the agent's start, a command or a run
_MESSAGE: Final = re.compile(r"^(\S.*)?\b(warning|error):.*(\n *hint:.*)?", re.MULTILINE)
_GROUPED: Final = "times in total"
_JOB: Final = re.compile(r"job\d+[a-z]*")
_WARNING_FACTS: Final = ("deleted_files", "warnings")


@dataclass
class Outcome:
    """What prime has made of a case.

    Attributes:
        runs: empty if the job was rejected.
        messages: the warnings and errors about it.
        logs: those of its runs, if it prints a secret.
        after_advice: the result of the command that a repair has suggested.
    """

    runs: list[Run] = field(default_factory=list)
    messages: list[str] = field(default_factory=list)
    logs: str = ""
    after_advice: Run | None = None


class Cluster:
    """A running agent, with the program that has started it."""

    def __init__(self, program: Sequence[str], folder: Path) -> None:
        self.program = program
        self.folder = folder
        self.url = f"http://127.0.0.1:{_free_port()}"
        inherited = {name: text for name, text in os.environ.items() if not name.startswith(("PRIME_", "XDG_"))}
        self.environment = inherited | {
            "HOME": str(folder / "home"),
            "NO_COLOR": "1",
            "PRIME_CONFIG": "",
            "PRIME_TASK_NICE": "0",
        }

    def command(self, *words: str, folder: Path) -> tuple[bool, str, str]:
        """Return whether a command has succeeded, its stdout and its stderr."""
        done = subprocess.run(
            (*self.program, "--host", self.url, *words),
            cwd=folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        return done.returncode == 0, done.stdout, done.stderr

    def request(self, path: str, body: Any = None) -> Any:
        """Return the JSON answer to a GET, or to a POST of bytes or JSON. A refusal raises HTTPError."""
        is_json = body is not None and not isinstance(body, bytes)
        headers = {"Content-Type": "application/json" if is_json else "application/octet-stream"}
        data = json.dumps(body).encode() if is_json else body
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(urllib.request.Request(self.url + path, data, headers), timeout=LIMIT_S) as response:
            return json.load(response)


@contextmanager
def started(program: Sequence[str], folder: Path) -> Iterator[Cluster]:
    """Yield a new cluster of one agent."""
    cluster = Cluster(program, folder)
    make_repository(folder / "developer", "the developer's own work")
    (folder / "home").mkdir()
    words = (*program, "dev", "--agents", "1", "--no-watch", "--http", cluster.url.removeprefix("http://"))
    with (folder / "agent.log").open("w") as log:
        agent = subprocess.Popen(words, cwd=folder / "developer", env=cluster.environment, stdout=log, stderr=log)
    try:
        until_s = time.monotonic() + LIMIT_S
        while not _is_ready(cluster):
            assert agent.poll() is None, (folder / "agent.log").read_text()
            assert time.monotonic() < until_s, "the agent does not become ready"
            time.sleep(0.1)
        yield cluster
    finally:
        agent.terminate()
        agent.wait()


def _is_ready(cluster: Cluster) -> bool:
    try:
        cluster.request("/readyz")
    except urllib.error.HTTPError as refusal:
        refusal.close()
        return False
    except OSError:
        return False
    return True


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def run_cases(cluster: Cluster, cases: Sequence[Case]) -> dict[str, Outcome]:
    """Return the outcomes of some cases by their names. Inline jobs get their own project, which has a prime.yaml."""
    inline = [case for case in cases if case.is_in_project_file]
    others = [case for case in cases if not case.is_in_project_file]
    batches = [Batch(cluster, group) for group in (inline, others) if group]
    with ThreadPoolExecutor() as threads:
        return {name: outcome for outcomes in threads.map(Batch.run, batches) for name, outcome in outcomes.items()}


class Batch:
    """The cases that share a project."""

    def __init__(self, cluster: Cluster, cases: Sequence[Case]) -> None:
        self._cluster = cluster
        self._project = f"from-{cases[0].seed}-{cases[0].name.lstrip('job0123456789') or 'on'}"
        self._folder = cluster.folder / self._project
        self._cases = {case.name: case for case in cases}
        self._outcomes = {case.name: Outcome() for case in cases}

    def run(self) -> dict[str, Outcome]:
        """Apply the cases and run each twice, with their edits applied in between."""
        self._write_project_file()
        for case in self._cases.values():
            make_outside(case, self._outside(case))
        self._import_secrets()
        self._upload_ignored_files()
        self._apply(list(self._cases.values()))
        first_runs = self._run_all({})
        if edited := [case.edited() for case in self._cases.values() if case.edited() != case]:
            self._apply(edited)
        self._run_all(first_runs)
        return self._outcomes

    def _write_project_file(self) -> None:
        inline = [case for case in self._cases.values() if case.is_in_project_file]
        if inline:
            jobs = "".join(case.project_file_entry(self._outside(case)) for case in inline)
            write(self._folder, {"prime.yaml": f"project: {self._project}\njobs:\n{jobs}"})
        else:
            project = {"project": {"name": self._project}, "namespaces": [{"name": "main", "job": {"path": "jobs"}}]}
            write(self._folder, {"optimus.yaml": json.dumps(project)})

    def _outside(self, case: Case) -> Path:
        return self._cluster.folder / "outside" / case.name

    def _say(self, *words: str, about: Case | None = None) -> tuple[bool, list[str]]:
        """Run a command, and give each of its messages to the cases that it names."""
        succeeded, _output, errors = self._cluster.command(*words, folder=self._folder)
        messages = [found[0] for found in _MESSAGE.finditer(errors)]
        if succeeded and _GROUPED in errors:
            messages += self._repetitions(errors)
        for message in messages:
            for name in [about.name] if about else self._outcomes.keys() & _JOB.findall(message):
                self._outcomes[name].messages.append(message)
        assert succeeded or messages or about, errors
        return succeeded, messages

    def _repetitions(self, printed: str) -> Iterator[str]:
        """Yield a printed warning for each job that has it. The apply prints it once, and names only a few places."""
        report = json.loads(self._cluster.command("job", "validate", "-o", "json", folder=self._folder)[1])
        for warning in report["warnings"]:
            text = warning["message"].partition(" (in the job ")[0]
            if text.partition("; ")[0] in printed:
                yield f"{warning['file']}: warning: {warning['key']}: {text}"

    def _import_secrets(self) -> None:
        """Import each case's secrets, and drop the cases whose files prime rejects."""
        file = self._cluster.folder / f"{self._project}.env"
        for case in list(self._cases.values()):
            if lines := [case.named(habit.dotenv) for habit in case.habits if habit.secrets]:
                file.write_text("".join(lines))
                succeeded, messages = self._say("secret", "import", str(file), about=case)
                if not succeeded:
                    assert messages
                    del self._cases[case.name]
        self._write_project_file()

    def _upload_ignored_files(self) -> None:
        habits = [(case, habit) for case in self._cases.values() for habit in case.habits]
        lines = [f"{case.named(line)}\n" for case, habit in habits for line in habit.primeignore]
        write(self._folder, {".primeignore": "".join(lines)})
        uploads = {f"{case.name}/{name}": habit.files[name] for case, habit in habits for name in habit.uploaded}
        write(self._folder, uploads)
        for path in uploads:
            succeeded, _output, errors = self._cluster.command("files", "put", path, folder=self._folder)
            assert succeeded, errors

    def _apply(self, cases: Sequence[Case]) -> None:
        """Apply the project, without the jobs that prime rejects."""
        for case in cases:
            write(self._folder, case.project_files(self._outside(case)))
        while self._cases:
            succeeded, messages = self._say("job", "apply")
            if succeeded:
                return
            errors = (message for message in messages if "error:" in message)
            rejected = self._cases.keys() & {name for message in errors for name in _JOB.findall(message)}
            assert rejected, messages
            for name in rejected:
                del self._cases[name]
                shutil.rmtree(self._folder / "jobs" / name, ignore_errors=True)
                (self._folder / f"jobs/{name}_jobs.py").unlink(missing_ok=True)
            self._write_project_file()

    def _run_all(self, earlier: dict[str, str]) -> dict[str, str]:
        """Run each job once, and return the IDs of the runs. earlier: those of the first runs."""
        followed = {name for name, case in self._cases.items() if case.is_followed and not self._outcomes[name].runs}
        manual = [case for case in self._cases.values() if case.layout != "repair" and case.name not in followed]
        run_ids = {case.name: self._submit(case, earlier.get(case.name)) for case in manual}
        for case in self._cases.values():
            outcome = self._outcomes[case.name]
            if case.name in followed:
                succeeded, _messages = self._say("job", "run", case.name, "--follow", about=case)
                outcome.runs.append(Run(succeeded, take_sent(self._outside(case))))
            elif case.layout != "repair":
                succeeded = bool(run_ids[case.name]) and self._wait(run_ids[case.name], outcome)
                outcome.runs.append(Run(succeeded, take_sent(self._outside(case))))
                if run_ids[case.name] and any(habit.hidden for habit in case.habits):
                    outcome.logs += self._logs(run_ids[case.name])
            elif outcome.runs:
                self._repair(case, outcome)
            else:
                succeeded, _messages = self._say("backfill", case.name, "--day", DAY, "--yes", "--wait", about=case)
                outcome.runs.append(Run(succeeded, take_sent(self._outside(case))))
        return run_ids

    def _submit(self, case: Case, earlier: str | None) -> str:
        """Request a run, and return its ID; "" = it was refused."""
        job = f"/api/v1/projects/{self._project}/jobs/{case.name}"
        value = case.value
        body: dict[str, Any] = {}
        if earlier and case.repeats_params:
            body = {"params_from": earlier}
        elif value and value.upload:
            uploaded = self._cluster.request(f"{job}/uploads?name=sheet.csv", value.upload.encode())
            body = {"params": {value.name: uploaded}}
        elif value and value.given is not None:
            body = {"params": {value.name: value.given}}
        messages = self._outcomes[case.name].messages
        try:
            answer = self._cluster.request(f"{job}/runs", body)
        except urllib.error.HTTPError as refusal:
            with refusal:
                messages.append(f"error: {refusal.read().decode()}")
            return ""
        messages += [*answer.get("notes", ()), *answer.get("warnings", ())]
        return str(answer["run"]["id"])

    def _wait(self, run_id: str, outcome: Outcome) -> bool:
        """Return whether a run succeeds, and note what `prime run show` would say about it."""
        until_s = time.monotonic() + LIMIT_S
        while (run := self._cluster.request(f"/api/v1/runs/{run_id}/wait?timeout=10")["run"])["finished_at"] is None:
            assert time.monotonic() < until_s, run
        for instance in run["instances"]:
            for attempt in instance["attempts"][-1:]:
                warnings = "\n".join(attempt["facts"].get(fact, "") for fact in _WARNING_FACTS).splitlines()
                outcome.messages += [f"warning: {text}" for text in warnings if text]
                if attempt["state"] == "failed":
                    outcome.messages.append(f"error: {attempt['message'] or 'it exits with an error'}")
        return bool(run["state"] == "success")

    def _logs(self, run_id: str) -> str:
        succeeded, logs, errors = self._cluster.command("logs", run_id, folder=self._folder)
        assert succeeded or "never started" in errors, errors
        return logs + errors

    def _repair(self, case: Case, outcome: Outcome) -> None:
        """Repair the failed day with the fixed job, and run the command that a warning suggests."""
        outside = self._outside(case)
        (outside / "warehouse").touch()
        succeeded, messages = self._say("repair", case.name, "--day", DAY, "--stale", "--yes", "--wait", about=case)
        outcome.runs.append(Run(succeeded, take_sent(outside)))
        if suggested := re.search(r"`prime (run retry [^`]*)`", "\n".join(messages)):
            words = (*shlex.split(suggested[1]), "-o", "json")
            accepted, output, _errors = self._cluster.command(*words, folder=self._folder)
            succeeded = accepted and self._wait(json.loads(output)["run"]["id"], outcome)
            outcome.after_advice = Run(succeeded, take_sent(outside))
