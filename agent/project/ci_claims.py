"""Which claims of a CI system's JWT tell the jobs of a team from those of a stranger (docs/access.md)."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Final

from agent.runtable.rows.access_rows import Binding
from agent.runtable.rows.catalog_rows import Role

# Of GitHub and GitLab: any project can have their values.
_OF_ANY_PROJECT: Final = re.compile(
    r"iss|aud|ref(_type|_path|_protected)?|(base|head)_ref|environment(_protected|_action)?|deployment_tier|sha"
    r"|event_name|workflow|(pipeline|job)_source|runner_environment|(repository|project)_visibility|user_access_level"
)
# These name the project of the job, or its owner. `job_workflow_ref` names a workflow that any project may call.
_OF_A_PROJECT: Final = re.compile(r"^(sub|workflow_ref)$|repository|project|namespace|organization|pipeline_(id|slug)")
_OF_GITHUB: Final = re.compile(r"repository(_id|_owner|_owner_id)?|(job_)?workflow_ref")
_OF_GITLAB: Final = re.compile(r"(project|namespace)_(id|path)")
_OF_A_BRANCH: Final = frozenset({"sub", "ref", "ref_path", "ref_protected", "environment", "workflow_ref"})


def fit_any_project(claims: Collection[str]) -> bool:
    """Return whether it is certain that a job of any project can have these claims."""
    return all(map(_OF_ANY_PROJECT.fullmatch, claims))


def risks_of(binding: Binding, issuer_url: str) -> Iterator[str]:
    """Yield the ways in which other jobs than the intended ones may get the grants of a binding, each with its cure."""
    claims = binding.claims
    is_github = "actions.githubusercontent.com" in issuer_url or any(map(_OF_GITHUB.fullmatch, claims))
    is_gitlab = any(map(_OF_GITLAB.fullmatch, claims))
    changes = any(grant.role is not Role.VIEWER for grant in binding.grants)
    if fit_any_project([name for name in claims if _OF_A_PROJECT.search(name)]):
        yield "none of these claims is known to identify the job's project; add `project_id`, `repository_id` or `sub`"
    if is_github and "event_name" not in claims:
        yield "a workflow started by anyone's pull request could match these claims; add `event_name: push`"
    if changes and (is_github or is_gitlab) and _OF_A_BRANCH.isdisjoint(claims):
        yield "anyone who can push a branch gets these grants; add `ref` with a protected branch"
