"""The part of `_contract.py` that only DAGs need: their names in prime, and their description (docs/design/dags.md)."""

from __future__ import annotations

import json
import re
import zlib
from collections.abc import Mapping, Sequence
from typing import Any, Final, TypedDict, cast

from prime._contract import CHOICES_MAX, QUESTION_BYTES_MAX

RELEASES: Final = {"2.10": "2.10.5", "2.11": "2.11.2", "3.2": "3.2.2", "3.3": "3.3.2", "3.4": "3.4.1"}
"""The supported versions of Airflow, from old to new, each with the release that the tests run."""
DAG_FILE: Final = "prime-airflow.json"  # the asset with a `DagDescription`
VALUES_FILE: Final = "prime-airflow-values.json"  # the asset with Variables and Connections
EARLIER_FILE: Final = ".earlier.json"  # in `in/`: what `prime job exec --outputs` gives
DECISION_FILE: Final = ".decision.json"  # in `in/`: a `TaskDecision`
QUESTION_KEY: Final = "_prime_question"  # no output: the `TaskQuestion` of an attempt that exits with ASKS
ASKS: Final = 78
FORM_BYTES_MAX: Final = 64 * 1024  # of a question without its text, and of the params of a decision, as JSON (P12)
VARIABLE: Final = "AIRFLOW_VAR_"
CONNECTION: Final = "AIRFLOW_CONN_"
BASE64: Final = "base64:"  # in `airflow.secret_files`, before the name of a secret that encodes its file
EXPAND: Final = "-expand"  # ends the name of the step that counts the items of a mapped task
SETS: Final = "--sets"  # ends the name of the step that starts the DAGs for which a task completes `A & B`
ALIAS: Final = "AssetAlias:"  # before the name of an alias in a condition; the scheme of a URI is lowercase
PARTITION_KEY: Final = "partition_key"  # a param of partitioned DAGs, and of receivers
EXTRA: Final = "extra"  # the param of a receiver with the `extra` of its event
FROM_REST_API: Final = {"from_rest_api": True}  # Airflow adds it to an `extra` that a request has sent
STATUS: Final = "status:"  # before a job's name, in the name of its captured status on the `imports` shelf
IMPORTED_RESULTS_MAX: Final = 500  # in one request of `prime run import --capture` (P12)
TIMES_MAX: Final = 2000  # of `schedule.times`, which a timetable becomes (P12)
CALLBACKS: Final = "dag-callbacks"  # the hook
QUEUED_AT: Final = "DagRunQueuedAtDeadline"
DEADLINE_REFERENCES: Final = (QUEUED_AT, "DagRunLogicalDateDeadline")  # the supported ones, by Airflow's class names
DEADLINE_DAYS_MAX: Final = 28  # of a deadline's interval; the job that waits for it times out after 30
MISSED: Final = "deadline"  # the param of that job: Airflow's `run_id`, the deadline's `position`, and its time `at`
QUERY_IN_IMPORT: Final = "a query of Airflow's database during the import"  # among the options of a DAG
IMAGE_HOMES: Final = (
    "/opt/airflow",
    "/usr/local/airflow",
    "/home/airflow/gcs",
    "/opt/bitnami/airflow",
    "/root/airflow",
)
SHARED: Final = "shared-"  # begins the config MOUNTS if the tasks of a run share their home
DELETED_WITH_HOME: Final = "deleted with the run's shared home"  # the worker finds such a warning in the log
LAYOUT_DEFAULTS: Final[Mapping[str, Any]] = {"shared_home": False, "secret_files": {}}
FACTS: Final = "facts"  # the output of an import on an agent: compressed JSON, with one character for each byte
FACTS_OFFSET: Final = 0x100  # from byte to character. In Base64 an agent would find short secrets by chance


class TaskDescription(TypedDict):
    """What attempts know of a task. `Task` in `agent/project/airflow/facts.py` describes the keys that it has too."""

    after: Sequence[str]
    rule: str
    length: Any
    group: str | None
    empty: bool
    setup: bool
    setups: Sequence[str]
    past: bool
    past_below: bool
    aliases: Sequence[str]
    reports: bool
    assets: Sequence[dict[str, Any]]
    operator: str | None
    retries: int
    judges: bool  # the attempt applies the trigger rule, and not the run table
    lists: Sequence[str]  # the tasks whose results `length` counts
    skippers: Sequence[str]  # the tasks before it that can skip it
    consumers: Sequence[str]  # the DAGs that run on its outlets
    outlets: Sequence[str]
    backoff: tuple[float, float, float | None] | None  # delay, factor and longest delay, if the attempt waits itself
    loop: str  # this and the next two are written only for the tasks of loops
    iteration: int
    copy_of: str
    inlets: Sequence[str]  # the URIs and aliases whose past events it can read; written only if it has any
    histories: Sequence[str]  # likewise, those whose past events it can add to
    start_date: str  # this and the next two are written only if they are set
    end_date: str
    run_as_user: str


class LoopDescription(TypedDict):
    """A loop. gate, terminal: Airflow's IDs for the task that decides, and for the last task before it."""

    gate: str
    terminal: str
    max_iterations: int


class WatcherDescription(TypedDict):
    """Where a publisher's trigger is defined. Airflow imports a DAG only for a task, so `task_id` is any of them."""

    dag_id: str
    task_id: str
    uri: str
    position: int


class AssetDescription(TypedDict):
    """The definition of an asset."""

    name: str
    uri: str
    group: str
    extra: dict[str, Any]


class DeadlineTerms(TypedDict):
    """A supported deadline. position: among all deadlines of its DAG."""

    position: int
    reference: str
    interval_s: float


class Layout(TypedDict):
    """What attempts know of the key `airflow` of their namespace (`agent/jobspec/files/airflow.py`)."""

    dags: str
    plugins: str
    files: Sequence[str]
    keep: Sequence[str] | None  # None = an earlier release stored the job, which may change its deployed files
    scratch: Sequence[str]
    mounts: Mapping[str, str]
    home: str
    env: Sequence[str]  # with mounts: the names in the config of its steps
    shared_home: bool  # this and the next are written only if they are set
    secret_files: Mapping[str, str]


class DagDescription(Layout):
    """The content of DAG_FILE."""

    dag_id: str
    file: str  # below `dags`
    tags: Sequence[str]
    major: int  # the version of Airflow
    catchup: bool
    callbacks: Sequence[str]  # the results of a run for which the DAG has one
    leaves: Sequence[str]  # the tasks that decide the state of a run
    exit_codes: Mapping[str, int]  # by Airflow's states
    pauses: Sequence[tuple[int, int]]  # seconds, and the exit code that asks for them; the shortest first
    sensitive: str  # matches `NAME=VALUE` of the secrets that outputs must not contain
    consumers: Mapping[str, dict[str, Any]]
    tasks: Mapping[str, TaskDescription]
    loops: Mapping[str, LoopDescription]  # by their groups; this and the later keys are written only if they are set
    deadlines: Sequence[DeadlineTerms]
    allowed_run_types: Sequence[str]  # empty = all
    release: Sequence[int]  # of Airflow, such as (3, 4); (MAJOR, 0) if the job did not record it
    publishers: Sequence[str]  # the jobs that publish the events that its assets get from outside
    watcher: WatcherDescription | None  # of such a job, if its events come from a trigger
    receives: AssetDescription | None  # of such a job, if its events come from the REST API
    partitioned: str  # where the keys of its runs come from: `cron`, `runtime` or `assets`; "" = they have none


class FormParam(TypedDict):
    """A field of a question's form."""

    value: Any  # the default
    description: str | None
    schema: dict[str, Any]  # JSON Schema


class TaskQuestion(TypedDict):
    """What a task asks a person. `Question` in `agent/runtable/rows/question_rows.py` describes the keys."""

    text: str
    options: list[str]
    multiple: bool
    defaults: list[str]
    params: dict[str, FormParam]
    by: list[str]
    within_s: float | None  # None = as long as its run may last


class TaskAnswer(TypedDict):
    """What a person has decided."""

    options: list[str]
    params: dict[str, Any]
    by: str
    at: str


class TaskDecision(TypedDict):
    """The content of DECISION_FILE."""

    attempt: int  # the one that has asked
    answer: TaskAnswer | None  # None = the time is over


def check_question(question: TaskQuestion) -> None:
    """Raise ValueError if a question is beyond a limit, or cannot be answered."""
    if (size := len(question["text"].encode())) > QUESTION_BYTES_MAX:
        raise ValueError(f"its text has {size} bytes, and the limit is {QUESTION_BYTES_MAX}; link to the details")
    for what, some in (("options", question["options"]), ("params", question["params"]), ("users", question["by"])):
        if len(some) > CHOICES_MAX:
            raise ValueError(f"it has {len(some)} {what}, and the limit is {CHOICES_MAX}")
    if not question["options"] or not {*question["defaults"]} <= {*question["options"]}:
        raise ValueError("it needs options, and its defaults must be among them")
    try:
        size = len(json.dumps({**question, "text": ""}, ensure_ascii=False, allow_nan=False).encode())
    except (TypeError, ValueError) as error:
        raise ValueError(f"its params must be JSON: {error}") from error
    if size > FORM_BYTES_MAX:
        raise ValueError(f"its options, params and users have {size} bytes, and the limit is {FORM_BYTES_MAX}")


def default_choice(question: TaskQuestion) -> tuple[list[str], dict[str, Any]]:
    """Return the options and the params that tests and `prime job exec` choose."""
    values = {name: param["value"] for name, param in question["params"].items()}
    return question["defaults"] or question["options"][:1], values


def described(written: dict[str, Any]) -> DagDescription:
    """Return the JSON of DAG_FILE with the keys that an earlier release did not write. New keys need a default."""
    later: dict[str, Any] = {"outlets": [], "backoff": None, "operator": None, "past_below": False, "aliases": []}
    later |= {"loop": "", "iteration": 0, "copy_of": "", "inlets": [], "histories": []}
    later |= {"start_date": "", "end_date": "", "run_as_user": ""}
    tasks = {name: {**later, **one} for name, one in written["tasks"].items()}
    started = {one: {"producers": (), "assets": ()} for task in tasks.values() for one in task["consumers"]}
    layout: dict[str, Any] = {"keep": None, "scratch": [], "mounts": {}, "home": "", "env": [], **LAYOUT_DEFAULTS}
    features: dict[str, Any] = {"tags": [], "loops": {}, "deadlines": [], "allowed_run_types": []}
    features |= {"partitioned": "", "publishers": [], "watcher": None, "receives": None}
    features |= {"release": [written["major"], 0]}
    return cast(DagDescription, {"consumers": started, **features, **layout, **written, "tasks": tasks})


def source_of(mounts: Mapping[str, str], path: str) -> str:
    """Return where the project has a path that tasks see; "" = no mount has it."""
    for target in sorted(mounts, reverse=True):
        if f"{path}/".startswith(f"{target}/"):
            return (mounts[target] + path.removeprefix(target)).removeprefix("./")
    return "" if mounts else path


def secret_of_file(entry: str) -> str:
    """Return the name of the secret in a value of `airflow.secret_files`."""
    return entry.removeprefix(BASE64)


def job_name(dag_id: str) -> str:
    """Return the name of a DAG's job."""
    return _valid(dag_id, 3, 220)


def deadline_job(job: str) -> str:
    """Return the name of the job that calls the callbacks for the missed deadlines of a DAG's job."""
    return job_name(f"{job}--deadline")


def publisher_job(asset: str, digest: str) -> str:
    """Return the name of the job that updates an asset for each event of the trigger with this digest."""
    return f"{_as_word(asset)}-{digest}--publish"


def receiver_job(namespace: str, uri: str) -> str:
    """Return the name of the job that updates an asset for each event from the REST API."""
    return f"{_as_word(uri)}-{asset_id(namespace, uri):08x}--events"


def asset_id(namespace: str, uri: str) -> int:
    """Return an asset's ID in the REST API. It has 31 bits, because generated clients use a signed `int`."""
    return zlib.crc32(f"{namespace} {uri}".encode(errors="replace")) >> 1


def _as_word(asset: str) -> str:
    return re.sub(r"[^A-Za-z0-9]+", "_", asset).strip("_")[:100] or "asset"


def trigger_digest(job: str) -> str:
    """Return the digest in a name from `publisher_job`, or "" for any other name."""
    found = re.fullmatch(r"\w+-([0-9a-f]{8})--publish", job)
    return found[1] if found else ""


def partitions_job(dag_id: str) -> str:
    """Return the name of the job that starts a DAG for each complete partition of its assets."""
    return job_name(f"{job_name(dag_id)}--partitions")


def iteration_id(task_id: str, index: int) -> str:
    """Return the ID of a loop's task in one iteration. The first has the index 1."""
    return f"{task_id}--loop{index}"


def step_name(task_id: str) -> str:
    """Return the name of a task's step."""
    return _valid(task_id, 1, 100 - len(EXPAND))


def _valid(name: str, shortest: int, longest: int) -> str:
    """Return a name unchanged if prime allows it, else a similar one that ends with its checksum."""
    plain = re.sub(r"[^\w.-]", "_", name, flags=re.ASCII).lstrip("_.-")
    if plain == name and shortest <= len(name) <= longest:
        return name
    return f"{plain[: longest - 9]}-{zlib.crc32(name.encode(errors='replace')):08x}".lstrip("-")


def secret_name(prefix: str, key: str) -> str:
    """Return the name of the secret with a Variable or a Connection. Such a name has no `-` and no `.`."""
    return prefix + re.sub(r"\W", "_", key.upper(), flags=re.ASCII)
