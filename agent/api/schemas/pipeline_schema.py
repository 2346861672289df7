"""Request and response types for pipelines and the graph of jobs. `schema.py` has the conventions."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from agent.api.schemas.run_schema import CancelBody, RunBody, RunView
from agent.api.schemas.schema import GroupedQuery, MetaView, Moment, View, WaitQuery


class PipelineBody(RunBody, frozen=True):
    """A request for runs of several jobs.

    - `scope`: run the job with the jobs it depends on (upstream), with the jobs that depend on it (downstream), or with
      both (pipeline).
    - `config`, `params`: for this job only. The other jobs run with their own values.
    - `check_dependencies`: not available for pipelines, whose runs wait for each other.
    - `depth`: how many dependencies can lie between this job and another one. Default: any number.
    """

    scope: Literal["upstream", "downstream", "pipeline"] = "pipeline"
    depth: Annotated[int, msgspec.Meta(ge=1, le=1000)] | None = None


class PipelineCancelBody(CancelBody, frozen=True):
    """How to cancel a pipeline. The fields are as in `CancelBody`, for all of its runs."""


class PipelineView(View, frozen=True):
    """The runs of one request for several jobs.

    - `state`: the state of the whole pipeline.
    - `runs`: each run comes after those that it waits for.
    - `forgotten`: the ids of runs whose records were deleted.
    """

    id: str
    state: str
    runs: list[RunView]
    forgotten: list[str]


class PipelineAnswer(View, frozen=True):
    """A pipeline."""

    pipeline: PipelineView
    meta: MetaView


class AcceptedPipelineAnswer(View, frozen=True):
    """A pipeline that was accepted or changed. The other fields are as in `AcceptedAnswer`."""

    pipeline: PipelineView
    index: int
    duplicate: bool
    notes: list[str]


class PipelineWaitQuery(WaitQuery, frozen=True):
    """How long to wait for the end of all runs, as in `WaitQuery`."""


class GraphQuery(GroupedQuery, frozen=True):
    """Which jobs to show. Default: all of the project.

    - `job`: only this job and the jobs around it.
    - `upstream`, `downstream`: only the jobs in this direction. Default: both directions.
    - `depth`: only the jobs at most so many steps from `job`. Default: any number.
    - `grouped`: return one entry for each job family, with `keys`, instead of its members.
    - `at`: show the states of the runs that were the newest at this time. Default: the states now.
    """

    job: str | None = None
    upstream: bool = False
    downstream: bool = False
    depth: Annotated[int, msgspec.Meta(ge=1, le=1000)] | None = None
    at: Moment | None = None
