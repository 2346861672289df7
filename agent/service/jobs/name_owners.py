"""The namespaces that hold a job's name. Names are unique in a project, so its teams share them.

Schedules, dependencies and limits of active runs know a job by its name alone. A team that used the name of another
team's job could replace that job, cancel its runs by `overlap`, or start the jobs that run after it. With
the name of a deleted job it would get that job's ticks (P13).
"""

from __future__ import annotations

from collections.abc import Iterable

from agent.errors import Refusal
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.service.auth.rights import Rights


def refuse_foreign_names(table: Table, project: str, names: Iterable[str], rights: Rights, role: Role) -> None:
    """Raise Refusal("job_elsewhere", "not_allowed") unless a caller has a role wherever one of the names is held."""
    if rights.allows_project(role, project):
        return
    for name in names:
        for namespace in sorted(job_names.holders(table, project, name)):
            if not namespace and role is Role.OPERATOR:  # nothing shows that the deleted job was another team's
                continue
            if namespace and not rights.sees(project, namespace):
                text = f"the name {name!r} belongs to another namespace, and names are unique in a project"
                raise Refusal("job_elsewhere", f"{text}; use another name, or contact the team that owns it", 409)
            rights.require(role, project, namespace)


def refuse_other_namespace(table: Table, project: str, namespace: str, names: Iterable[str]) -> None:
    """Raise Refusal("job_elsewhere") if one of these jobs is applied in another namespace."""
    for name in names:
        job = families.definition(table.rows, project, name)
        if job is not None and job.namespace != namespace:
            raise Refusal(
                "job_elsewhere",
                f"job {name!r} already exists in namespace {job.namespace!r}, and names are unique in a "
                "project; move it with `job apply --move`, or choose another name",
                409,
            )
