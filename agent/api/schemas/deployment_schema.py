"""Requests and responses for deployments."""

from __future__ import annotations

from typing import Annotated

import msgspec

from agent.api.schemas import catalog_schema as c
from agent.api.schemas import schema as s


class DeployedFile(s.JobSpecFile, frozen=True, kw_only=True):
    """A job file, with the namespace that it is applied to."""

    namespace: str


class DeploymentPartBody(s.Request, frozen=True):
    """Jobs of a deployment that is too large for one request."""

    specs: Annotated[list[DeployedFile], msgspec.Meta(max_length=10_000)] = []


class ReceiptView(s.View, frozen=True):
    """Proof that some jobs are stored. The same caller can pass it to `deploy` within 30 minutes."""

    receipt: bytes


class DeploymentBody(DeploymentPartBody, frozen=True):
    """Changes to a project, which are stored together or not at all.

    - `settings`: without the `user` role for the whole project, only `namespaces` and `environment`.
    - `receipts`: further jobs, from `stageDeployment`.
    - `unchanged`: by namespace, as in `applyJobs`.
    - `deleted`: the namespace of each job to delete, by name.
    - `skipped`: the `digest` of each job in the project's folder that this deployment leaves out, by name. If one was
      edited and reads a variable that changes, the request is refused with `skipped_job`.
    - `move`, `prune_partitions`, `accept_defaults`: as in `applyJobs`.
    - `commit`, `dirty`: the Git commit of the files, and whether they differ from it.
    - `record`: false stores the changes without a deployment, as `prime dev` does.
    """

    settings: c.ProjectBody | None = None
    plugins: c.PluginFiles = []
    receipts: Annotated[list[bytes], msgspec.Meta(max_length=1000)] = []
    unchanged: dict[str, dict[str, str]] = {}
    deleted: dict[str, str] = {}
    skipped: dict[str, str] = {}
    move: bool = False
    prune_partitions: bool = False
    accept_defaults: bool = False
    commit: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{7,64}$", max_length=64)] | None = None
    dirty: bool | None = None
    record: bool = True


class DeployedView(c.JobsAppliedView, frozen=True):
    """The result of a deployment.

    - `deleted`: the notes about each deleted job, by name.
    - `new_plugins`: the plugins that were added or changed.
    - `deployment`: null if nothing has changed, or the cluster is still being upgraded.
    """

    deleted: dict[str, list[str]] = {}
    new_plugins: list[str] = []
    deployment: s.StampView | None = None


class DeploymentView(s.StampView, frozen=True):
    """A recorded deployment.

    - `namespaces`: those that it changed, and that the caller may read.
    - `jobs`, `variables`, `settings`, `plugins`: how many of each it added, changed or deleted.
    - `undoes`: the number of the deployment that it rolled back, or null.
    """

    namespaces: list[str]
    jobs: int
    variables: int
    settings: int
    plugins: int
    undoes: int | None


class DeploymentsView(s.View, frozen=True):
    """The last ten deployments of each namespace, newest first."""

    deployments: list[DeploymentView]


class RollbackBody(s.Request, frozen=True):
    """A deployment to undo.

    - `number`: by default the newest that the caller may read, and that is not a rollback.
    - `dry_run`: only say what would change.
    """

    number: Annotated[int, msgspec.Meta(ge=1)] | None = None
    dry_run: bool = False


class RolledBackView(s.View, frozen=True):
    """The result of a rollback. Its lists are empty if the deployment was already undone.

    - `undone`: the deployment that it undoes.
    - `restored`, `deleted`: the jobs that return, and those that the deployment had added.
    - `settings`: the settings and plugins that return, such as `variables.table`.
    - `applied`: the result of applying them.
    """

    undone: DeploymentView
    restored: list[str]
    deleted: list[str]
    settings: list[str]
    applied: DeployedView
