"""The stand-in for Airflow's supervisor. It runs one task instance in a child process, and imports no Airflow."""

from __future__ import annotations

import json
import math
import os
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import uuid
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from datetime import timedelta
from pathlib import Path
from typing import Any, Final, Protocol

from prime._contract import CACHE, STOPPED, WRONG_CONFIG

from ..reporting import Failure, job_folder, warn
from . import assets, changes, deadlines, home, human_input, loops, mounts, partition_keys, pending_sets, rules
from .attempt import RETRY, WAITING, Attempt
from .responses import Responder, error
from .runs import EVENTS, now, time_of
from .secret_files import SecretFiles, contents_of

DELAY_MAX_S: Final = 86_400


class Child(Protocol):
    """The process of a task."""

    def wait(self) -> int:
        """Return its exit code, or the negative number of the signal that has ended it. Any thread may wait."""

    def send_signal(self, number: int, /) -> None:
        """Send it a signal, unless it has ended."""


StartChild = Callable[[Path, Mapping[str, str], int, int], Child]
"""A function such as `start_cold`."""
Move = Callable[[str, str], None]
"""Gets a folder of the attempt at which a fork server has imported Airflow, and its place for this task."""


def start_cold(order: Path, variables: Mapping[str, str], channel: int, terminal: int) -> Child:
    """Start a new process for the order in a file. channel: becomes its descriptor 0. terminal: stays open there."""
    return subprocess.Popen([*home.command("child"), str(order)], stdin=channel, env=variables, pass_fds=[terminal])


class StandIn:
    """The supervisor of one attempt."""

    def __init__(self, attempt: Attempt, view: mounts.View, start_child: StartChild) -> None:
        self._attempt = attempt
        self._view = view
        self._start_child = start_child
        self._variables = {**view.environment(attempt.variables), **attempt.secrets}  # of its children
        self._files = changes.ProjectCopy(view.watched, attempt.dag["scratch"])
        self._is_followed = any(attempt.task_id in task["after"] for task in attempt.dag["tasks"].values())
        self._shared_files = changes.Listing(view.shared(is_last=not self._is_followed), attempt.dag["scratch"])
        self._lasting = view.lasting()
        self._assets = view.asset_names()
        self._child: Child | None = None
        signal.signal(signal.SIGTERM, self._stop)
        signal.signal(signal.SIGINT, lambda *_: None)  # a terminal sends it to the child too

    def _stop(self, _number: int, _frame: object) -> None:
        self._attempt.is_stopped = True
        reaches_all = CACHE in os.environ and self._attempt.runs.has_agent  # the process executor
        if self._child is not None and not reaches_all:
            self._child.send_signal(signal.SIGTERM)

    def run(self) -> int:
        """Run the attempt, and return its exit code. Raises Failure."""
        attempt = self._attempt
        file = Path(self._variables["AIRFLOW__CORE__DAGS_FOLDER"], attempt.dag["file"])
        if lack := self._fatal(self._view.lack_in_file(file)):
            raise Failure(lack, attempt.dag["exit_codes"]["failed"])
        if attempt.role == "callbacks":
            return self._call_back(callbacks=attempt.begin_callbacks())
        if attempt.role == "deadline":
            return self._call_back(deadline=deadlines.order_of(attempt))
        if attempt.role == "partitions":
            return self._match_partitions()
        if attempt.role == "watch":
            return self._watch()
        return self._try_task()

    def _try_task(self) -> int:
        """Start or resume a try of the task, and return the attempt's exit code. Raises Failure."""
        attempt = self._attempt
        record = attempt.record
        if not record.deferral:
            record.since = now().isoformat()
            record.xcom = {}
            record.not_before = ""
            attempt.save(RETRY)  # in case this process is killed
        if omitted := attempt.runs.own.param(EVENTS).get("omitted"):
            warn(f"warning: dropped the {omitted} oldest events that triggered this run, because of the size limit")
        responder, code = self._run_task()
        if attempt.is_stopped and responder.state not in ("success", "skipped", WAITING):
            attempt.save("")  # if prime repeats the attempt, it has used up no try
            return STOPPED
        was_in_trigger = record.deferral and not (responder.state or responder.resumed)
        if was_in_trigger and code < 0:
            warn(f"the trigger process was killed by {signal.Signals(-code).name}; restarting the trigger")
            responder.still_deferred({"until": None})
        failure = RETRY if attempt.may_retry else "failed"
        if not responder.state:
            how = f"was killed by {signal.Signals(-code).name}" if code < 0 else f"has ended with exit code {code}"
            responder.cause = responder.cause or f"the process of the task {how}"
            responder.state = failure
            if responder.began and attempt.task["reports"]:
                self._supervise(failure=responder.cause)
        if responder.refusal:
            responder.cause = responder.refusal
            responder.state = failure
        if lost := self._lost_files(may_fail=responder.state in ("success", WAITING)):
            # a retry would repeat the work, and lose the file again
            responder.state = "failed"
            responder.cause = lost
            attempt.task["retries"] = record.failures  # so Airflow reports a failure, and no retry
            if attempt.task["reports"]:
                self._supervise(failure=lost)
        return self._end(responder)

    def _call_back(self, **order: object) -> int:
        """Run callbacks of the DAG in place of a task. Raises Failure."""
        responder, code = self._supervise(**order)
        self._lost_files(may_fail=False)
        if (cause := responder.refusal or responder.cause) or code:
            raise Failure(cause or f"the callbacks of the DAG have ended with exit code {code}")
        return 0

    def _match_partitions(self) -> int:
        """Let the DAG's mappers process an update in place of a task. Raises Failure."""
        responder, code = self._supervise(pending_sets=pending_sets.order_of(self._attempt, self._assets))
        if (cause := responder.refusal or responder.cause) or code:
            raise Failure(cause or f"the import of the DAG ended with exit code {code}", max(code, 1))
        return 0

    def _watch(self) -> int:
        """Run the trigger of an asset watcher in place of a task. Its process reports its own failures."""
        attempt = self._attempt
        assert attempt.dag["watcher"] is not None
        order = self._assets.local({**attempt.dag["watcher"]})
        order |= {"assets": self._assets.local([*attempt.task["assets"]]), "hidden": attempt.hidden}
        _responder, code = self._supervise(watch=order)
        if code < 0:
            raise Failure(f"the trigger's process was killed by {signal.Signals(-code).name}")
        return code

    def _run_task(self) -> tuple[Responder, int]:
        """Start or resume the task, as `_supervise`. Without an agent, its questions get their answers at once."""
        attempt = self._attempt
        event = self._attempt.event
        while True:
            responder, code = self._supervise(deferral=attempt.record.deferral, event=event)
            if responder.question is None or responder.refusal or attempt.runs.has_agent:
                return responder, code
            event = human_input.event_without_agent(responder.question)

    def _fatal(self, lack: str) -> str:
        """Return the message about a missing path if it fails the task.

        Without mounts it is only a warning: the path may be on another host, or in `template_searchpath`.
        """
        if lack and not self._attempt.dag["mounts"]:
            self._attempt.warn(lack)
            self._view.missing.clear()
            return ""
        return lack

    def _respond(self, responder: Responder, message: dict[str, Any]) -> Any:
        """Return the response to a message of the child. Raises Failure."""
        response = responder.respond(self._lasting(self._assets.stored(message)))
        if response is not None and response.get("type") == "VariableResult":
            lack = self._view.lack_in(response["value"], f"the Variable {response['key']}")
            if self._fatal(lack):
                responder.refusal = lack
                raise Failure(lack)
        return self._assets.local(response)

    def _lost_files(self, *, may_fail: bool) -> str:
        """Warn of files that end with this attempt. Return an error instead if later tasks would read an old one."""
        attempt = self._attempt
        if of_run := self._view.changed_for_run():
            warn(f"warning: {changes.sentence_of_run(of_run)}")
        if created := self._shared_files.added():
            warn(f"warning: {changes.sentence_of_shared_home(created)}")
        changed, added = self._files.changes()
        is_followed = self._is_followed
        if added and is_followed:  # the run shows why the next task may miss a file
            attempt.warn(changes.sentence("added", added))
        elif added:
            warn(f"warning: {changes.sentence('added', added)}")
        if not changed:
            return ""
        if may_fail and is_followed and attempt.dag["keep"] is not None:
            return changes.sentence("changed", changed)
        warn(f"warning: {changes.sentence('changed', changed)}")
        return ""

    def _end(self, responder: Responder) -> int:
        attempt = self._attempt
        state = responder.state
        if state == WAITING and responder.question is not None:
            return attempt.ask(responder.question)
        if state == WAITING:
            return attempt.wait(time_of(attempt.record.not_before))
        if state == RETRY and (backoff := attempt.task["backoff"]):
            attempt.record.not_before = (now() + retry_delay(attempt.record.failures, *backoff)).isoformat()
        if state in (RETRY, "failed"):
            if self._view.hint:
                warn(self._view.hint)
            warn(responder.cause or "the task has failed")  # `prime problems` shows the last line
        if state == "success" and attempt.runs.has_agent:
            try:
                assets.publish(attempt, {**responder.update, "interval": responder.interval})
            except Failure as failure:
                failure.report()
                return attempt.end("failed")  # a retry would repeat the work
        return attempt.end(state)

    def _supervise(self, **order: object) -> tuple[Responder, int]:
        """Run a child to its end, and respond to its messages. Return what it has reported, and its exit code."""
        attempt = self._attempt
        responder = Responder(self._attempt)
        encode, decode = _codec(attempt.dag["major"])
        details = self._startup_details()
        terminal = os.dup(0)
        run = attempt.runs.own
        infers = run.is_between_ticks and not run.param("data_interval") and not run.is_undated
        ours, theirs = socket.socketpair()
        own = {**order, "major": attempt.dag["major"], "stdin": terminal, "infers_interval": infers}
        own["partition"] = partition_keys.request_of(attempt)
        with theirs:
            self._child = self._start_child(self._write_order(own), self._variables, theirs.fileno(), terminal)
        os.close(terminal)

        def send(frame: list[Any], descriptors: list[int]) -> None:
            data = len(data := encode(frame)).to_bytes(4, "big") + data
            ours.sendall(data[socket.send_fds(ours, [data], descriptors) :] if descriptors else data)

        closer = self._close_with(self._child, ours)
        threads = [closer]
        with ours, ours.makefile("rb") as stream, suppress(ConnectionError):
            send([0, self._assets.local(details), None], [])
            while len(head := stream.read(4)) == 4:
                if len(data := stream.read(size := int.from_bytes(head, "big"))) < size:
                    break
                number, message, *_ = decode(data)
                if message["type"] == "ResendLoggingFD":  # from the process of a virtualenv operator
                    send([number, {"type": "SentFDs", "fds": [1]}, None], [1])
                    continue
                if message["type"] == "SetExecutionTimeout":  # since Airflow 3.4
                    threads.append(_enforce_timeout(self._child, closer, responder, message["timeout_seconds"]))
                    send([number, None, None], [])
                    continue
                try:
                    send([number, self._respond(responder, message), None], [])
                except Failure as failure:
                    send([number, None, error("GENERIC_ERROR", str(failure))], [])
        for thread in threads:  # the next child can be a fork of this process
            thread.join()
        return responder, self._child.wait()

    def _write_order(self, order: Mapping[str, object]) -> Path:
        """Write the order for a child to a file: it can contain secrets, and every user can read arguments."""
        file = self._view.scratch / ".order.json"
        file.write_text(json.dumps(order))
        return file

    @staticmethod
    def _close_with(child: Child, ours: socket.socket) -> threading.Thread:
        """End the reading when a child ends. A process that it has left behind may keep the socket open."""

        def close() -> None:
            child.wait()
            with suppress(OSError):
                ours.shutdown(socket.SHUT_RD)

        thread = threading.Thread(target=close, daemon=True)
        thread.start()
        return thread

    def _startup_details(self) -> dict[str, Any]:
        attempt = self._attempt
        record = self._attempt.record
        dag_run = self._attempt.runs.own.dag_run
        name = f"{os.environ['PRIME_RUN_ID']}/{os.environ['PRIME_INSTANCE']}/{record.failures}"
        own_id = str(uuid.uuid5(uuid.NAMESPACE_URL, name))
        task_id = loops.airflow_id(attempt.dag, attempt.task_id)
        if host := attempt.dag["watcher"]:  # a publisher is not in any DAG file
            dag_run["dag_id"] = host["dag_id"]
            task_id = host["task_id"]
        return {
            "type": "StartupDetails",
            "dag_rel_path": attempt.dag["file"],
            "bundle_info": {"name": home.BUNDLE, "version": None},
            "start_date": record.since or now().isoformat(),
            "sentry_integration": "",
            "ti": {
                "id": own_id,
                "dag_version_id": own_id,
                "dag_id": dag_run["dag_id"],
                "run_id": dag_run["run_id"],
                "task_id": task_id,
                "map_index": attempt.index,
                "try_number": record.failures + 1,
                "hostname": socket.gethostname(),
            },
            "ti_context": {
                "dag_run": dag_run,
                "max_tries": attempt.task["retries"],
                "should_retry": attempt.may_retry,
                "task_reschedule_count": record.pokes,
                "expanded_ti_count": self._item_count(),
                "loop": loops.context(attempt.dag, attempt.task_id),
            },
        }

    def _item_count(self) -> int | None:
        """Return the number of items of a mapped task; None if it is not mapped, or `prime job exec` lacks its list."""
        attempt = self._attempt
        if attempt.index < 0 or not attempt.task["length"]:
            return None
        if attempt.runs.has_agent:
            return len(attempt.runs.own.states(attempt.task_id))
        count = rules.length(attempt.dag["tasks"], attempt.task["length"], attempt.runs.own)
        return count if isinstance(count, int) else None


def _enforce_timeout(
    child: Child, closer: threading.Thread, responder: Responder, timeout_s: float
) -> threading.Thread:
    """Start a thread that kills a task which ignores its execution_timeout, for example inside a database driver.

    closer: ends when the child does.
    """

    def enforce() -> None:
        closer.join(timeout_s + responder.grace_s)
        if responder.state or not closer.is_alive():  # the timeout does not cover callbacks
            return
        responder.cause = f"the task did not stop after its execution_timeout of {timeout_s:g}s, so it was killed"
        child.send_signal(signal.SIGTERM)
        closer.join(responder.grace_s)
        child.send_signal(signal.SIGKILL)

    thread = threading.Thread(target=enforce, daemon=True)
    thread.start()
    return thread


def retry_delay(failures: int, delay_s: float, factor: float, max_delay_s: float | None) -> timedelta:
    """Return the delay before a retry, as Airflow has it: from the grown delay to its double. failures: before this."""
    grown_s = delay_s
    for _ in range(failures):
        grown_s = min(grown_s * factor, DELAY_MAX_S)
    base_s = max(1, math.ceil(grown_s))
    return timedelta(seconds=min(base_s + secrets.randbelow(base_s), DELAY_MAX_S, max_delay_s or DELAY_MAX_S))


def _codec(major: int) -> tuple[Callable[[Any], bytes], Callable[[bytes], Any]]:
    if major == 2:
        return lambda frame: json.dumps(frame).encode(), json.loads
    from msgspec import msgpack

    return msgpack.encode, msgpack.decode


def run_in(folder: Path, attempt: Attempt, start_child: StartChild, move: Move = lambda _old, _new: None) -> int:
    """Run an attempt with an empty folder for its AIRFLOW_HOME, and return its exit code. Raises Failure."""
    if not (version := home.installed_version()).startswith(f"{attempt.dag['major']}."):
        found = f"{sys.executable} has {f'Airflow {version}' if version else 'none'}"
        raise Failure(f"the DAG was applied with Airflow {attempt.dag['major']}, and {found}", WRONG_CONFIG)
    with closing(SecretFiles(contents_of(attempt.dag["secret_files"], attempt.named_secrets))) as secret_files:
        view = mounts.view_of_task(attempt.dag, folder, job_folder("in"), attempt.runs.own.detail["run"], secret_files)
        for old, new in view.moved().items():
            move(old, new)
        return StandIn(attempt, view, start_child).run()


def main() -> int:
    """Run the attempt, and return its exit code."""
    own = os.environ["JOB_DIR"] if os.access(os.environ["JOB_DIR"], os.W_OK) else None
    try:
        with tempfile.TemporaryDirectory(prefix="airflow-", dir=own, ignore_cleanup_errors=True) as folder:
            return run_in(Path(folder), Attempt(), start_cold)
    except Failure as failure:
        return failure.report()


if __name__ == "__main__":
    raise SystemExit(main())
