"""Types that all requests and responses of the HTTP API share. Validation and the OpenAPI document use the same types.

Times are RFC 3339 with a zone. Unknown keys are refused, so that clients notice a misspelt one. Class docstrings are
the descriptions in the OpenAPI document and in docs/reference/api.md, so their lists are Markdown.
"""

from __future__ import annotations

from datetime import datetime
from typing import Annotated

import msgspec

from agent.runtable.rows.notification_rows import EventState
from agent.service.context import REASON_MAX
from agent.service.jobs.job_choice import JobChoice

Moment = Annotated[datetime, msgspec.Meta(tz=True)]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=220)]
Config = dict[str, str]
When = Annotated[str, msgspec.Meta(min_length=10, max_length=40)]
Words = Annotated[str, msgspec.Meta(max_length=REASON_MAX)]


class Request(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Base class of everything that clients send."""


class View(msgspec.Struct, frozen=True, kw_only=True):
    """Base class of everything that clients receive."""


class ProblemView(View, frozen=True):
    """An error or warning in a submitted file.

    - `code`: such as `no_secret` or `no_param`. Most problems have none.
    - `name`: of the missing secret or param, else empty.
    - `hint`: the part of `message` that says what to do. Not every problem sets it.
    - `check`: the name that silences the problem in a job's `allow`. Only named checks set it.
    """

    file: str
    line: int
    column: int
    key: str
    message: str
    severity: str
    code: str = ""
    name: str = ""
    hint: str = ""
    check: str | msgspec.UnsetType = msgspec.UNSET


class ProblemDetails(View, frozen=True):
    """An error response (RFC 9457).

    - `code`: a stable identifier for programs.
    - `problems`: errors and warnings in the submitted files.
    - `retry_after`: after how many seconds the client can try again.
    - `request_id`: the id of the request in the agents' logs; every response has it as the header `X-Request-Id`.
    - `project`: with `unknown_project` and `unknown_job`, the project that was searched, if it was a single one.
    - `hint`: the part of `detail` that says what to do. Not every error sets it.
    """

    type: str
    title: str
    status: int
    detail: str
    code: str
    problems: list[ProblemView] = []
    retry_after: float | None = None
    request_id: str = ""
    project: str = ""
    hint: str = ""


class SpecFile(Request, frozen=True):
    """A YAML file with its path in the author's folder."""

    path: str
    yaml: str


class JobSpecFile(Request, frozen=True):
    """A job file.

    - `assets`: the job's assets in base64, by path.
    - `parents`: the `this.yaml` files of the folders above it, nearest first.
    - `executable`: the assets that tasks can execute.
    - `files`: for each entry of the job's key `files`, the SHA-256 of its archive.
    - `archives`: archives in base64, by their SHA-256, for any job of the request. Only those that the agent lacks are
      needed: the refusal `files_missing` names them.
    - `matches`: the jobs that the patterns in its dependencies can match. Default: the applied jobs of the project and
      those of the request.
    - `ignored`: the files and folders that the project's archive lacks only because Git ignores them, for any job of
      the request. A job that would lose one of them is rejected.
    """

    path: str
    yaml: str
    assets: dict[str, bytes] = {}
    parents: list[SpecFile] = []
    executable: list[str] = []
    files: dict[str, Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$", max_length=64)]] = {}
    archives: dict[str, bytes] = {}
    matches: Annotated[list[str], msgspec.Meta(max_length=10_000)] = []
    ignored: Annotated[list[str], msgspec.Meta(max_length=20_000)] = []


class AppliedView(View, frozen=True):
    """The result of a write.

    - `index`: the log index of the write. A later read with this `min_index` sees it.
    - `names`: what was changed.
    """

    index: int
    names: list[str] = []
    warnings: list[ProblemView] = []
    notes: list[str] = []


class AuditView(View, frozen=True):
    """An entry of the audit log: who changed what.

    - `via`: the agent that received the request.
    - `address`: the client's address, "" if unknown.
    - `action`: the first word of `what`, such as `cancel` or `note`. The entries that close a failure have
      `event_dismissed`, `event_repeated`, `event_awaited` or `callback_dismissed`.
    - `instance`: the instance that was marked or decided, or "".
    - `argument`: the rest of `what`, such as a note's text.
    """

    at: datetime
    who: str
    via: str
    what: str
    address: str
    action: str = ""
    argument: str = ""
    instance: str = ""


class EventView(View, frozen=True):
    """A notification for one endpoint.

    - `id`: its idempotency key.
    - `instance`, `attempt`: null if it is about the whole run.
    - `state`: waiting, delivered or given_up.
    - `tries`: how many deliveries failed.
    - `error`: the error of the last try. If the notification waits for its endpoint, the endpoint's last error.
    - `next`: time of the next try, null once it is delivered or given up.
    - `until`: when prime gives up, null once it is delivered or given up.
    - `ended_at`: when it was delivered or given up.
    - `audit`: who requested another try.
    """

    id: str
    event: str
    endpoint: str
    project: str
    namespace: str
    job: str
    run: str
    instance: str | None
    attempt: int | None
    at: datetime
    state: EventState
    tries: int
    error: str | None
    next: datetime | None
    until: datetime | None
    ended_at: datetime | None
    audit: list[AuditView]


class MetaView(View, frozen=True):
    """How fresh a response is (P6).

    - `agent`: the agent that responds.
    - `leader`: the leader, null if this agent cannot reach one.
    - `age_ms`: for how many milliseconds there may be changes that this agent does not know. Null if it never had
      contact with a leader.
    - `outdated`: the response is a costly report that the agent has used again, although the state has changed since.
      Ask again in a moment, or with `consistent`.
    """

    agent: str
    leader: str | None
    applied_index: int
    age_ms: int | None
    outdated: bool = False


class NoQuery(Request, frozen=True):
    """No parameters."""


class ReadQuery(Request, frozen=True):
    """How fresh the response must be.

    - `min_index`: wait until this agent has applied this log index.
    - `consistent`: make the read linearizable.
    """

    min_index: Annotated[int, msgspec.Meta(ge=0, le=2**53)] = 0
    consistent: bool = False


class WaitQuery(ReadQuery, frozen=True):
    """How long to wait, in seconds. After that the response has the current state."""

    timeout: Annotated[float, msgspec.Meta(ge=0, le=300)] = 30


class GroupedQuery(ReadQuery, frozen=True):
    """`grouped`: return one entry for each job family, with `keys`, instead of one for each member."""

    grouped: bool = False


class JobChoiceQuery(ReadQuery, frozen=True):
    """Which jobs. Default: all.

    - `jobs`, `except`: names or patterns such as `ingest.*`, with commas between them.
    - `upstream`, `downstream`: also the jobs above or below `jobs`.
    - `partitions`: only the jobs for these partition keys, with commas between them.
    """

    namespace: str | None = None
    jobs: str = ""
    excepted: str = msgspec.field(default="", name="except")
    upstream: bool = False
    downstream: bool = False
    partitions: str = ""

    def choice(self, project: str | None) -> JobChoice | None:
        """Return the chosen jobs; None = all of the project and the namespace."""
        if not (self.jobs or self.excepted or self.upstream or self.downstream or self.partitions):
            return None
        lists = (self.jobs, self.excepted, self.partitions)
        jobs, excepted, keys = ([name for name in text.split(",") if name] for text in lists)
        directions = {"upstream": self.upstream, "downstream": self.downstream}
        return JobChoice(
            project=project, namespace=self.namespace, jobs=jobs, excepted=excepted, partitions=keys, **directions
        )


class StampView(View, frozen=True):
    """A deployment.

    - `number`: it counts the deployments of a project.
    - `commit`, `dirty`: the Git commit of the project's folder, and whether its files differed. Null without Git.
    """

    number: int
    by: str
    at: datetime
    commit: str | None
    dirty: bool | None
