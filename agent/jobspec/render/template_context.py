"""The values that a job's templates can read: Optimus' variables of a run, project variables, params, secrets."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

from agent.jobspec.bundle import Bundle
from agent.jobspec.files.params import template_defaults
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.partitions import rendered_key, secret_suffix
from agent.jobspec.template_lookups import Masked, PartitionSecrets
from agent.jobspec.timing.window import Interval


def fixed_context(bundle: Bundle, secrets: Mapping[str, str]) -> dict[str, object]:
    """Return the values that are the same for all texts of a run."""
    return {
        "params": params_context(bundle),
        "proj": bundle.variables,
        "secret": secrets,
        **{f"GLOBAL__{key}": value for key, value in bundle.variables.items()},
        **partition_context(bundle.job, secrets),
    }


def params_context(bundle: Bundle) -> Mapping[str, object]:
    """Return `.params`, which lacks the params that have no value."""
    return template_defaults(bundle.job.params) | bundle.params


def partition_context(job: JobSpec, secrets: Mapping[str, str]) -> dict[str, object]:
    """Return the values that only partitioned jobs have. A family is validated as if every key had its secrets."""
    if not job.partitions:
        return {}
    own = PartitionSecrets(secrets, secret_suffix(job.partition)) if job.partition else Masked()
    return {"partition": rendered_key(job), "partition_secret": own}


def reads_params(paths: Iterable[tuple[str, ...]], names: set[str]) -> bool:
    """Return whether a text that reads these paths needs one of these params."""
    return any(path[0] == "params" and not names.isdisjoint(path[1:2] or names) for path in paths)


def system_variables(
    version: int, interval: Interval, *, scheduled_at: datetime, started_at: datetime
) -> dict[str, str]:
    """Return Optimus' variables of an instance. JOB_DESTINATION is set later, from the rendered config.

    Args:
        version: that of the job's spec.
        scheduled_at, started_at: in UTC.
    """
    variables = {
        "DSTART": _with_offset(interval.start),
        "DEND": _with_offset(interval.end),
        "EXECUTION_TIME": _sql(started_at),
        "JOB_DESTINATION": "",
    }
    if version >= 3:
        variables |= {
            "EXECUTION_TIME": _sql(scheduled_at),
            "START_DATE": interval.start.strftime("%Y-%m-%d"),
            "END_DATE": interval.end.strftime("%Y-%m-%d"),
            "SCHEDULE_TIME": rfc3339(scheduled_at),
            "SCHEDULE_DATE": scheduled_at.strftime("%Y-%m-%d"),
        }
    return variables


def _with_offset(at: datetime) -> str:
    """Return a time as Go writes one with a location: `2021-02-10T10:00:00+07:00`, with `Z` for UTC."""
    return at.isoformat(timespec="seconds").replace("+00:00", "Z")[:25]  # the offset has no seconds there


def _sql(at: datetime) -> str:
    """Return a time as `2021-02-10 10:00:00`, which SQL engines read."""
    return at.strftime("%Y-%m-%d %H:%M:%S")


def rfc3339(at: datetime) -> str:
    """Return a time as `2021-02-10T10:00:00Z`."""
    return at.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
