"""An Airflow DAG that runs jobs of prime, and reports to prime what Airflow itself has run.

Copy this file to Airflow's dags/ and change the settings under "What to change". It needs no package besides Airflow,
because it uses HTTP and the standard library. docs/from-airflow.md describes it, and `make airflow` tests it.

The connection `prime` in Airflow has the URLs of the agents as its host, separated by commas. Requests go to the first
agent that responds. If the agents require a token, the connection's password is a token of the role `user`.

    airflow connections add prime --conn-type generic --conn-host http://agent-1:9100,http://agent-2:9100
"""

from __future__ import annotations

import hashlib
import json
import time
from datetime import datetime, timedelta
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

try:  # Airflow 3
    from airflow.providers.standard.operators.python import PythonOperator
    from airflow.providers.standard.triggers.temporal import TimeDeltaTrigger
    from airflow.sdk import DAG, BaseOperator
    from airflow.sdk.exceptions import AirflowException, AirflowSkipException
except ImportError:  # Airflow 2
    from airflow import DAG
    from airflow.exceptions import AirflowException, AirflowSkipException
    from airflow.models import BaseOperator
    from airflow.operators.python import PythonOperator
    from airflow.triggers.temporal import TimeDeltaTrigger

# -- What to change ----------------------------------------------------------------------------------------------------

PROJECT = "shop"
JOBS = ["daily_sales"]  # jobs of prime that this DAG runs, one after another
REPORTED = "warehouse_load"  # Airflow's own work, under the name that jobs of prime depend on

HOLD_S = 20  # a worker waits this long for a run; after that, Airflow's triggerer takes over
LOOK_EVERY = timedelta(minutes=1)  # from then on, a worker checks the run at this interval

# -- Requests to prime -------------------------------------------------------------------------------------------------

REQUEST_S = 15  # time limit for the response of one agent
WAIT_S = 10  # an agent delays its response by up to this time while the run is unfinished
PATIENCE_S = 300  # the try of the task fails if no agent responds for this long
PAUSE_S = 2
RETRIED = {429, 502, 503, 504}  # temporary: the request itself is valid


class PrimeError(AirflowException):
    """prime refused a request (with a code), no agent responds, or a run did not succeed."""

    def __init__(self, text: str, code: str = "") -> None:
        super().__init__(text)
        self.code = code


class Prime:
    """The agents that an Airflow connection names."""

    def __init__(self, connection: Any) -> None:
        self._hosts = [url.strip().rstrip("/") for url in (connection.host or "").split(",")]
        self._token = connection.password
        if not all(url.startswith(("http://", "https://")) for url in self._hosts):
            text = f"connection prime: expected URLs such as http://agent-1:9100, got {connection.host!r}"
            raise PrimeError(text)

    def request(
        self, method: str, path: str, body: Any = None, *, key: str = "", patience_s: float = PATIENCE_S
    ) -> Any:
        """Send a request to the first agent that responds, and repeat it until then. Return the JSON of the response.

        Every request of this file can be repeated safely: reads, requests with a key, and cancels, retries and reports,
        whose repetition changes nothing or is refused. Raises PrimeError.

        Args:
            key: the Idempotency-Key.
            patience_s: how long to repeat the request.
        """
        until_s = time.monotonic() + patience_s
        while True:
            failures = []
            for host in list(self._hosts):
                try:
                    return self._request_one(host + path, method, body, key, min(REQUEST_S, patience_s))
                except HTTPError as error:
                    detail, code = _problem(error)
                    if error.code not in RETRIED:
                        raise PrimeError(f"prime refused {method} {path}: {detail} ({code})", code) from error
                    failures.append(f"{host}: {detail}")
                except (OSError, HTTPException, ValueError) as error:  # not reached, or the response is incomplete
                    failures.append(f"{host}: {error}")
                self._hosts.append(self._hosts.pop(0))  # the next request begins with the next agent
            if time.monotonic() >= until_s:
                raise PrimeError(f"no agent of prime responds to {method} {path}: {'; '.join(failures)}")
            time.sleep(PAUSE_S)

    def _request_one(self, url: str, method: str, body: Any, key: str, limit_s: float) -> Any:
        headers = {"Content-Type": "application/json", "Prime-User": "airflow"}
        if key:
            headers["Idempotency-Key"] = key
        if self._token:
            headers["Authorization"] = f"Bearer {self._token}"
        data = None if body is None else json.dumps(body).encode()
        request = Request(url, data, headers, method=method)  # noqa: S310  http(s): checked in __init__
        with urlopen(request, timeout=limit_s) as response:  # noqa: S310
            return json.load(response)

    def submit(
        self, project: str, job: str, at: datetime, key: str, values: dict[str, Any], *, dependencies: bool
    ) -> dict[str, Any]:
        """Start a run and return it. The same key returns the same run; if that has failed, it is retried.

        dependencies: the run waits for the job's dependencies.
        """
        body = {"scheduled_at": at.isoformat(), "params": values, "check_dependencies": dependencies}
        response = self.request("POST", f"{_job(project, job)}/runs", body, key=key)
        run: dict[str, Any] = response["run"]
        if response["duplicate"] and run["state"] in {"failed", "cancelled", "upstream_failed"}:  # of an earlier try
            run = self.retry(run["id"])
        return run

    def find(self, project: str, key: str) -> dict[str, Any] | None:
        """Return the run that was started with this key, if any."""
        try:
            run: dict[str, Any] = self.request("GET", f"{_project(project)}/requests/{key}")["run"]
        except PrimeError as error:
            if error.code != "unknown_request":
                raise
            return None
        return run

    def retry(self, run_id: str) -> dict[str, Any]:
        """Retry what did not succeed. If the run is active already, an earlier response was lost."""
        try:
            run: dict[str, Any] = self.request("POST", f"/api/v1/runs/{run_id}/retry", {})["run"]
        except PrimeError:
            run = self.request("GET", f"/api/v1/runs/{run_id}")["run"]
            if run["finished_at"] is not None:
                raise
        return run

    def wait(self, run_id: str, hold_s: float) -> dict[str, Any]:
        """Return the run when it has ended, or after hold_s. Agents may restart in the meantime."""
        until_s = time.monotonic() + hold_s
        while True:
            left_s = max(0.0, min(WAIT_S, until_s - time.monotonic()))
            run: dict[str, Any] = self.request("GET", f"/api/v1/runs/{run_id}/wait?timeout={left_s:.3f}")["run"]
            if run["finished_at"] is not None or time.monotonic() >= until_s:
                return run

    def cancel(self, run_id: str) -> None:
        """Cancel a run. Errors are only printed, because Airflow is ending the task."""
        try:
            self.request("POST", f"/api/v1/runs/{run_id}/cancel", {}, patience_s=2)  # Airflow 3 kills a task after 5 s
        except PrimeError as error:
            print(f"prime run {run_id} was not cancelled: {error}")  # noqa: T201

    def report(self, project: str, job: str, at: datetime, state: str) -> None:
        """Report the result of Airflow's own work for a tick: "success", "failed" or "skipped"."""
        self.request("POST", f"{_job(project, job)}/imported", {"scheduled_at": at.isoformat(), "state": state})


def _project(name: str) -> str:
    return f"/api/v1/projects/{quote(name, safe='')}"


def _job(project: str, job: str) -> str:
    return f"{_project(project)}/jobs/{quote(job, safe='')}"


def _problem(error: HTTPError) -> tuple[str, str]:
    """Return the message and the code of an error response."""
    try:
        with error:
            problem = json.load(error)
        return problem["detail"], problem["code"]
    except (OSError, HTTPException, ValueError, KeyError, TypeError):  # sent by a proxy
        return str(error), f"http_{error.code}"


# -- The tasks of the DAG ----------------------------------------------------------------------------------------------


def tick(context: Any) -> datetime:
    """Return the scheduled time of a DAG run for prime: the end of the data interval, which Optimus calls the tick.

    In Airflow 3, runs that an asset started, and manual runs without a date, have no interval. Their time is the one at
    which they were due.
    """
    at: datetime = context.get("data_interval_end") or context["dag_run"].run_after
    return at


def request_key(ti: Any, max_tries: int) -> str:
    """Return the Idempotency-Key of a task's run, which is the same for all tries.

    max_tries: the last try that Airflow allows. It grows only when a task is cleared, which therefore starts a new run.
    """
    request = [ti.dag_id, ti.run_id, ti.task_id, ti.map_index, max_tries]
    return hashlib.sha256(json.dumps(request).encode()).hexdigest()


class PrimeJob(BaseOperator):  # type: ignore[misc]  # Airflow is not installed with prime
    """Runs a job of prime and waits for its end. The XCom is the id of the run.

    Args:
        values: the params of the job; they can be templates.
        dependencies: whether the run waits for the job's dependencies, such as jobs that prime schedules.
        deferrable: Airflow's triggerer waits, which takes no slot. Use False without a triggerer: then a worker waits.
    """

    template_fields = ("values",)
    _runs: tuple[Prime, str] | None = None  # the run to cancel if the task is killed

    def __init__(
        self,
        *,
        job: str,
        project: str = PROJECT,
        values: dict[str, Any] | None = None,
        dependencies: bool = False,
        deferrable: bool = True,
        **options: Any,
    ) -> None:
        super().__init__(**options)
        self.job, self.project, self.values = job, project, values or {}
        self.dependencies, self.deferrable = dependencies, deferrable

    def execute(self, context: Any) -> str:
        """Start the run, or find that of an earlier try, and wait for it."""
        prime, ti = Prime(context["conn"].prime), context["ti"]
        for earlier in range(self.retries, ti.max_tries):
            self._end_earlier(prime, request_key(ti, earlier))
        key = request_key(ti, ti.max_tries)
        run = prime.submit(self.project, self.job, tick(context), key, self.values, dependencies=self.dependencies)
        print(f"prime run {run['id']} of {self.project}/{self.job}: {run['state']}")  # noqa: T201  the task's log
        return self._end(prime, run["id"], HOLD_S)

    def _end_earlier(self, prime: Prime, key: str) -> None:
        """Cancel a run that continued after the task was cleared, because no worker was waiting for it."""
        run = prime.find(self.project, key)
        while run is not None and run["finished_at"] is None:
            print(f"prime run {run['id']} is cancelled first, because the task was cleared")  # noqa: T201
            prime.cancel(run["id"])
            run = prime.wait(run["id"], HOLD_S)

    def look(self, context: Any, run_id: str, event: Any = None) -> str:  # noqa: ARG002  passed by Airflow
        """Check the run after a wait of Airflow's triggerer."""
        return self._end(Prime(context["conn"].prime), run_id, 0)

    def _end(self, prime: Prime, run_id: str, hold_s: float) -> str:
        self._runs = prime, run_id
        run = prime.wait(run_id, hold_s)
        while run["finished_at"] is None:
            if self.deferrable:
                self.defer(trigger=TimeDeltaTrigger(LOOK_EVERY), method_name="look", kwargs={"run_id": run_id})
            run = prime.wait(run_id, HOLD_S)
        if run["state"] == "skipped":
            raise AirflowSkipException(f"prime run {run_id} had nothing to do")
        if run["state"] != "success":
            raise PrimeError(f"prime run {run_id} {run['state']} ({run['reason']}): prime run show {run_id}")
        return run_id

    def on_kill(self) -> None:
        """Cancel the run: the task was marked or cleared by a user, or exceeded its time."""
        if self._runs is not None:
            prime, run_id = self._runs
            prime.cancel(run_id)


def report(job: str, state: str, **context: Any) -> None:
    """Report the result of Airflow's own work. Called by the tasks of `report_result`."""
    Prime(context["conn"].prime).report(PROJECT, job, tick(context), state)


def report_result(work: Any, job: str) -> None:
    """Add three tasks after `work`. One of them runs and reports the result to prime as that of the job `job`."""
    for state, rule in (("success", "all_success"), ("failed", "one_failed"), ("skipped", "all_skipped")):
        values = {"job": job, "state": state}
        work >> PythonOperator(
            task_id=f"report_{job}_{state}", python_callable=report, op_kwargs=values, trigger_rule=rule
        )


def airflow_work(**context: Any) -> None:
    """Stands for work that Airflow does itself."""
    print(f"loads the warehouse for {tick(context)}")  # noqa: T201


with DAG(
    dag_id="prime_example",
    schedule="@daily",
    start_date=datetime.fromisoformat("2026-01-01T00:00:00+00:00"),
    catchup=False,
    default_args={"retries": 1},
) as dag:
    before = PythonOperator(task_id=REPORTED, python_callable=airflow_work)
    report_result(before, REPORTED)
    for name in JOBS:
        after = PrimeJob(task_id=name, job=name)
        before >> after
        before = after
