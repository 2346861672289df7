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


class DeployedView(c.JobsAppliedView, frozen=True):
    """The result of a deployment.

    - `deleted`: the notes about each deleted job, by name.
    - `new_plugins`: the plugins that were added or changed.
    """

    deleted: dict[str, list[str]] = {}
    new_plugins: list[str] = []
