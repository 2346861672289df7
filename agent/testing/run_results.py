"""What the runs of a test have left, in the form that `expect` compares."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final

from agent.client.client import Client, Refused
from agent.testing.case import FILE, Address, Expectation, address_of
from agent.testing.comparison import time_of
from agent.testing.expected_values import OF_RUN
from agent.testing.job_index import JobIndex
from agent.testing.problem_events import problem_events

OUTPUT_BYTES_MAX: Final = 10 * 1024 * 1024  # of one stream that is compared
ONE_STREAM: Final = "kubernetes"  # the executor that merges stdout and stderr
_NOT_OF_JOB: Final = frozenset({"image", "agent_lost", "queue_timeout", "workspace_lost"})
LINES_MAX: Final = 5  # of errors shown for a failed instance


class RunResults:
    """The ended runs of one test.

    Args:
        client: a client of the agent.
        own: the job of the test.
        state: the state of its run, or of the whole pipeline.
        runs: all runs, by job.
        folder: that of the test, "" if it has none.
        is_real: returns whether an instance of a job has done its work.
    """

    def __init__(
        self,
        client: Client,
        own: str,
        state: str,
        runs: Mapping[str, dict[str, Any]],
        folder: str,
        is_real: Callable[[str, str], bool],
    ) -> None:
        self._is_real = is_real
        self._client = client
        self._own = own
        self._state = state
        self._runs = runs
        self._folder = folder
        self._assets = cache(self._read_assets)
        self._outputs = cache(self._read_outputs)

    def items_of(self, job: str, task: str) -> int | None:
        """Return how many values the `for_each` of a task had, None if its list was never made."""
        instances = self._runs.get(job, {}).get("instances", ())
        return next((instance["items"] for instance in instances if instance["name"] == task), None)

    def parts(self, expectation: Expectation) -> list[Expectation]:
        """Return what is expected of the work of a task with `for_each` once for each item. Others stay as they are."""
        instance = self._instance(expectation.address) if expectation.address is not None else None
        if instance is None or expectation.key in OF_RUN:
            return [expectation]
        return expectation.of_items(instance["items"] or 0)

    def value(self, expectation: Expectation) -> object:
        """Return the actual value for an expectation that needs a run."""
        address = expectation.address
        key = expectation.key
        if address is None:
            return self._value_of_test(key)
        if address.name.startswith(FILE):
            return self._file(address.name.removeprefix(FILE))
        if not address.name:
            return self._runs.get(address.job, {}).get(key)
        return self._value_of_instance(address, key)

    def notifications(self, index: JobIndex, *, with_problems: bool) -> list[dict[str, Any]]:
        """Return the notifications that the runs would have sent, optionally with their `problem` events."""
        of_runs = [found for run in self._runs.values() for found in run.get("notifications", ())]
        return of_runs + problem_events(index, self._runs.values()) if with_problems else of_runs

    def _value_of_test(self, key: str) -> object:
        run = self._runs[self._own]
        if key == "state":
            return self._state
        if key == "new_state":
            return self._client.get(["projects", run["project"], "jobs", self._own, "state"], consistent=True)["value"]
        return run[key]

    def _value_of_instance(self, address: Address, key: str) -> object:
        instance = self._instance(address)
        if instance is None:
            return None
        # The attempt that has made an empty list has done no work.
        attempts: Sequence[dict[str, Any]] = instance["attempts"] if instance["items"] is None else ()
        started = bool(attempts) and attempts[-1]["started_at"] is not None
        merged = instance["executor"] == ONE_STREAM and self._is_real(address.job, address.name)
        errors = "stdout" if merged else "stderr"
        readers: dict[str, Callable[[], object]] = {
            "attempts": lambda: attempts[-1]["number"] if attempts else 0,
            "exit_code": lambda: attempts[-1]["exit_code"] if attempts else None,
            "output": lambda: self._whole_log(address, "stdout") if started else None,
            "errors": lambda: self._whole_log(address, errors) if started else None,
            "outputs": lambda: self._outputs(address.job).get(address.name) if attempts else None,
            "artifacts": lambda: self._artifacts(address),
            "config": lambda: self._rendered(address, "envs", "secrets"),
            "assets": lambda: self._rendered(address, "assets"),
        }
        return readers[key]() if key in readers else instance[key]

    def _instance(self, address: Address) -> dict[str, Any] | None:
        instances = self._runs.get(address.job, {}).get("instances", ())
        return next((instance for instance in instances if instance["name"] == address.name), None)

    def _log(self, address: Address, stream: str) -> bytearray:
        """Return the output of an instance, at most a little more than OUTPUT_BYTES_MAX. Raises Refused."""
        url = ["runs", self._runs[address.job]["id"], "instances", address.name, "logs"]
        data = bytearray()
        for piece in self._client.text(url, stream=stream):
            data += piece
            if len(data) > OUTPUT_BYTES_MAX:
                break
        return data

    def _whole_log(self, address: Address, stream: str) -> str:
        """Return the output of an instance. Raises Refused, and ValueError if it is too long to be compared."""
        data = self._log(address, stream)
        if len(data) > OUTPUT_BYTES_MAX:
            raise ValueError(f"the {stream} of {address} is too large to compare (over {OUTPUT_BYTES_MAX} bytes)")
        return data.decode(errors="replace")

    def _artifacts(self, address: Address) -> list[str]:
        """Return the sorted paths of the files that the last attempt of an instance has kept."""
        found = self._client.get(["runs", self._runs[address.job]["id"], "artifacts"], instance=address.name)
        return sorted(file["path"] for one in found["artifacts"] for file in one["files"])

    def _read_outputs(self, job: str) -> dict[str, Any]:
        found = self._client.get(["runs", self._runs[job]["id"], "outputs"])["outputs"]
        return {instance["instance"]: instance["outputs"] for instance in found}

    def _read_assets(self, job: str) -> dict[str, dict[str, Any]]:
        found = self._client.get(["runs", self._runs[job]["id"], "assets"])["assets"]
        return {instance["instance"]: instance for instance in found}

    def _rendered(self, address: Address, *keys: str) -> dict[str, Any] | None:
        found = self._assets(address.job).get(address.name)
        return {name: value for key in keys for name, value in found[key].items()} if found is not None else None

    def _file(self, name: str) -> str | None:
        file = Path(self._folder, name)
        try:
            return file.read_text(errors="replace")
        except FileNotFoundError, NotADirectoryError:
            return None
        except OSError as error:
            raise ValueError(f"cannot read {FILE}{name}: {error.strerror}") from error

    # -- order ---------------------------------------------------------------------------------------------------------

    def started_at(self, text: str) -> str | None:
        """Return when a job or an instance has started, None if it has not. text: its address."""
        address = address_of(text, self._own)
        if not address.name:
            found: str | None = self._runs.get(address.job, {}).get("started_at")
            return found
        instances = self._runs.get(address.job, {}).get("instances", ())
        working = (one for one in instances if address.name in (one["name"], one["item_of"]) and one["items"] is None)
        started = [attempt["started_at"] for one in working for attempt in one["attempts"] if attempt["started_at"]]
        return min(started, key=time_of, default=None)

    # -- reasons -------------------------------------------------------------------------------------------------------

    def breakdowns(self) -> set[str]:
        """Return the reasons of failed instances that are not the job's, such as a missing image."""
        instances = (instance for run in self._runs.values() for instance in run["instances"])
        return {instance["reason"] for instance in instances if instance["state"] == "failed"} & _NOT_OF_JOB

    def failures(self) -> Iterator[str]:
        """Yield a line for each instance that has failed, and the last lines of its errors."""
        for job, run in self._runs.items():
            for instance in run["instances"]:
                if instance["state"] != "failed":
                    continue
                address = Address(job, instance["name"])
                attempt = instance["attempts"][-1] if instance["attempts"] else {}
                code = f" {attempt['exit_code']}" if attempt.get("exit_code") else ""
                message = f": {instance['message']}" if instance["message"] else ""
                lines = []
                with suppress(Refused):  # an attempt that never started has no output
                    lines = self._log(address, "stderr").decode(errors="replace").splitlines()[-LINES_MAX:]
                yield "\n  ".join([f"{address} failed ({instance['reason']}{code}){message}", *lines])
            if run["state"] == "upstream_failed":
                yield f"{job} did not start, because an upstream job failed"
