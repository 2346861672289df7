"""The error about a partitioned function that cannot know its key, so that every key would do the same work."""

from __future__ import annotations

from collections.abc import Mapping

from agent.jobspec.bundle import Bundle, Planned, spec_of
from agent.jobspec.checks.code_reads import reads_of
from agent.jobspec.checks.rendered_code import KEY, OTHER_KEY, Rendering, working_instances
from agent.jobspec.errors import PluginError, Problem, SpecError
from agent.jobspec.instances import tasks_of
from agent.jobspec.python_calls import Kind, step_kind
from agent.jobspec.render.compile import raw_config
from agent.jobspec.statements.ignore_comments import PARTITIONS, or_ignore
from agent.jobspec.statements.model import Mark
from agent.jobspec.template.reads import paths_read


def unknown_key_problems(
    family: Bundle, assets: Mapping[str, bytes], file: str, scripts: Mapping[str, str]
) -> list[Problem]:
    """Return an error if nothing that a family's functions receive depends on the key. An upstream job's value may."""
    job = family.job
    tasks = tasks_of(job)
    calls_functions = all(step_kind(task.config).kind in (Kind.FUNCTION, Kind.SPLIT) for task in tasks.values())
    if not job.partitions or job.inputs or not calls_functions:
        return []
    base = Rendering(family, assets, key=KEY)
    other = Rendering(family, assets, key=OTHER_KEY)
    try:
        if any(_may_know_key(one, base, other, scripts) for one in working_instances(family) if one.name in tasks):
            return []
    except SpecError, PluginError:  # the trial reports what fails for a real key
        return []
    message = "the function cannot know its key, so every key would do the same work"
    advice = "add a `partition` argument, and set `partitions` in @prime.job"
    return [Problem(file, 1, 1, "partitions", message, hint=or_ignore(advice, PARTITIONS, "#"))]


def _may_know_key(instance: Planned, base: Rendering, other: Rendering, scripts: Mapping[str, str]) -> bool:
    spec = spec_of(base.bundle.job, instance.name)
    paths = (path for text in raw_config(base.bundle, spec).values() for path in paths_read(text))
    if any(path[0] in ("partition", "partition_secret") for path in paths) or base.items(instance) != other.items(
        instance
    ):
        return True
    reads = reads_of(spec, base.code(instance), {Mark.KEY: other.code(instance)}, scripts)
    return Mark.KEY in reads.marks or PARTITIONS in reads.ignored
