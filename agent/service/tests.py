"""Use cases for tests: each has a project of its own, which is deleted with all that it has."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Project, Role, tested_project
from agent.runtable.rows.grant_rows import Grant
from agent.service.auth.caller import Caller
from agent.service.context import Accepted, Context, new_id
from agent.service.jobs.catalog import check_name
from agent.util.files import ignore_umasks, open_only_to, remove_tree
from executors.errors import NoUser
from executors.privileges import user_of_namespace

log = logging.getLogger(__name__)

KEEP_S_MAX: Final = 86_400.0


class CreatedTestView(msgspec.Struct, frozen=True):
    """The project of a test.

    - `dir`: a folder that the test shares with its tasks, null if tasks can run on other hosts, or if a policy needs
      ACLs that the file system lacks.
    """

    project: str
    dir: str | None
    index: int


def owns(caller: Caller, row: Project | None, project: str) -> bool:
    """Return whether a project is that of a caller's test, and the caller may still run tests."""
    return row is not None and row.owner == caller.principal and caller.rights.in_project(project, Role.USER)


class Tests:
    """The use cases for tests."""

    def __init__(self, context: Context) -> None:
        self._context = context

    async def create(
        self, project: str, keep_s: float, caller: Caller, namespaces: Iterable[str] = (), uid: int | None = None
    ) -> CreatedTestView:
        """Create a project for a test of another one.

        Args:
            project: the name of the tested project.
            keep_s: the project is deleted after this time, even if the test has not ended.
            namespaces, uid: with a policy, only their users and the client's user can open the test's folder.

        Raises:
            Refusal: "tests_not_allowed", "too_many_tests", "invalid_name", "invalid".
        """
        context = self._context
        if context.tests is None:
            text = "tests are disabled on this cluster; set `tests = true` on the agents to allow them"
            raise Refusal("tests_not_allowed", text, 403)
        rights = caller.rights
        team = ""
        if not rights.everywhere(Role.USER):
            if tested := tested_project(project):
                raise Refusal("invalid", f"project: {project} is a test project; use {tested}", 422)
            team = Grant(Role.USER, project, min(rights.namespaces(Role.USER, project), default="")).scope
        name = f"{project}.t-{new_id()[:8]}"
        check_name(name)
        until_ms = context.now_ms() + round(min(keep_s, KEEP_S_MAX) * 1000)
        owner = "" if rights.allows_project(Role.USER, project) else caller.principal
        command = c.PutTestProject(context.now_ms(), name, until_ms, caller.by(context.agent), owner, team)
        applied = await context.propose(command)
        rows = context.replica.table.rows
        folder = None
        if len(rows.agents) == 1:
            users = None
            if rows.access.namespaces is not None:
                policies = (rows.access.policy(project, namespace) for namespace in namespaces)
                users = {policy.run_as for policy in policies if policy is not None and policy.run_as}
            folder = await asyncio.to_thread(self._make_folder, context.tests, name, users, uid)
        return CreatedTestView(project=name, dir=folder, index=applied.index)

    def _make_folder(self, tests: Path, name: str, users: Collection[str] | None, uid: int | None) -> str | None:
        """Create the folder of a test, and remove those of tests that have ended without a request.

        users: those of its tasks; None = the cluster has no policy.
        """
        folder = tests / name
        folder.mkdir(mode=0o700, parents=True)
        tests.chmod(0o711)  # no user can list the names
        projects = self._context.replica.table.rows.projects
        for other in tests.iterdir():
            if other.name not in projects:
                remove_tree(other)
        if users is None:
            folder.chmod(0o777)  # tasks may run as another user
            return str(folder)
        try:
            ignore_umasks(folder)
            open_only_to(folder, {*_uids(users), *(() if uid is None else (uid,))})
        except OSError as error:
            log.warning("a test gets no folder, because its ACL cannot be set", extra={"error": str(error)})
            folder.rmdir()
            return None
        return str(folder)

    async def delete(self, project: str, caller: Caller) -> Accepted:
        """End all runs of a test, and delete its project. Raises Refusal("unknown_project", "invalid")."""
        context = self._context
        applied = await context.propose(c.DeleteTestProject(context.now_ms(), project, caller.by(context.agent)))
        if context.tests is not None:
            await asyncio.to_thread(remove_tree, context.tests / project)
        return Accepted(applied.index, names=(project,))


def _uids(users: Iterable[str]) -> list[int]:
    """Return the ids of those users of namespaces that this host can use. Blocks."""
    found = []
    for user in users:
        with suppress(NoUser):  # the test's tasks wait, with this reason
            found.append(user_of_namespace(user).uid)
    return found
