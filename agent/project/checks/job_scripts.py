"""The scripts of a job in a project's folder, for the checks that compare them with the rest of that folder."""

from __future__ import annotations

from collections.abc import Mapping

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.errors import PluginError
from agent.jobspec.jobspec import JobSpec
from agent.plugins import with_shipped
from agent.project.folder import Folder, FolderJob
from agent.project.sent_files import Packed


def code_of(folder: Folder, job: FolderJob, spec: JobSpec, packed: Mapping[str, Packed]) -> JobCode | None:
    """Return a job with its assets and files, or None if only an agent has one of its plugins."""
    try:
        plugins = used_plugins(spec, with_shipped(folder.plugins))
    except PluginError:
        return None
    bundle = Bundle(job=spec, project="", namespace=job.namespace, plugins=plugins)
    return JobCode(bundle, job.file.assets, [archive.data for archive in packed.values()])
