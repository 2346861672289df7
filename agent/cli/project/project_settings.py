"""The settings of a project that an apply changes: config with pools, variables, presets and namespaces."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, TypedDict

from agent.cli.common import count, listed
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from agent.client.errors import Refused
from agent.project.requests import project_body

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.connection.own_namespaces import Own
    from agent.project.folder import Folder

HIDDEN: Final = "***"
VALUE_CHARACTERS: Final = 60  # of a value in the short form
_CONTEXT_CHARACTERS: Final = 20  # shown before the first difference of two long values
_SECRET_NAME: Final = re.compile(
    r"(password|passwd|passphrase|secret|token|credentials?|webhook|(api|access|private|routing|account)_?key)"
    r"(_?(key|url|json|value))?$|(^|_)(pass|pwd|auth|authorization)$",
    re.IGNORECASE,
)
_SECRET_VALUE: Final = re.compile(
    r"://[^/@\s:]*:[^@\s]+@|(password|pwd|secret|token|api_?key|sig)\"?\s*[=:]|PRIVATE KEY-----|^Bearer\s"
    r"|^xox[a-z]-|//hooks\.slack\.com/",
    re.IGNORECASE,
)


class Change(TypedDict):
    """A setting that an apply changes, such as `namespaces.sales.config.dataset`. None means that it has no value."""

    what: str
    before: Any
    after: Any


def applied_settings(client: api.Client, folder: Folder, *, consistent: bool = False) -> api.ProjectView | None:
    """Return the settings of the folder's project in the cluster, None if it is not applied."""
    assert folder.project is not None
    return settings_of(client, folder.project.name, consistent=consistent)


def settings_of(client: api.Client, project: str, *, consistent: bool = False) -> api.ProjectView | None:
    """Return the settings of a project in the cluster, None if it is not applied."""
    try:
        return client.get(("projects", project), consistent=consistent or None)
    except Refused as error:
        if error.code != "unknown_project":
            raise
        return None


def own_settings(folder: Folder, own: Own) -> dict[str, Any]:
    """Return the settings of a folder that the caller applies: all, or only those of its namespaces."""
    settings = project_body(folder)
    if own is None:
        return settings
    return {"namespaces": {name: scope for name, scope in settings["namespaces"].items() if name in own}}


def note_kept(applied: api.ProjectView | None, folder: Folder, own: Own) -> None:
    """Print a note if the folder has other settings for the whole project, which the caller may not apply."""
    assert folder.project is not None
    kept = [change["what"] for change in changes_of(applied, folder) if not change["what"].startswith("namespaces.")]
    if own is not None and kept:
        needed = f"applying them requires the grant user@{folder.project.name}"
        formatting.note(plain(f"note: skipping the project settings; {needed}. These differ: {listed(kept)}"))


def changes_of(applied: Mapping[str, Any] | None, folder: Folder, own: Own = None) -> list[Change]:
    """Return what applying a folder changes about the applied settings.

    Values that look like secrets are hidden, because the output of an apply often ends in the logs of a CI system.
    """
    after = own_settings(folder, own)
    before = {part: (applied or {}).get(part, {}) for part in after}
    kept = before["namespaces"].keys() - after["namespaces"].keys()  # an apply removes no namespace
    before["namespaces"] = {name: scope for name, scope in before["namespaces"].items() if name not in kept}
    environments = ((applied or {}).get("environment") or None, folder.environment or None)
    had_schedules = (applied or {}).get("schedules", True)
    quiet = [Change(what="schedules", before=had_schedules, after=folder.has_schedules)]
    switch = quiet if had_schedules != folder.has_schedules else []
    return [*_changes(("environment",), *environments), *switch, *_changes((), before, after)]


def _changes(key: tuple[str, ...], before: Any, after: Any) -> Iterator[Change]:
    if before == after:
        return
    if not isinstance(before, dict) and not isinstance(after, dict):
        if _looks_secret(key[-1], before, after):
            before, after = (HIDDEN if value else value for value in (before, after))
        yield Change(what=".".join(key), before=before, after=after)
        return
    old = before or {}
    new = after or {}
    inner = [change for name in sorted({*old, *new}) for change in _changes((*key, name), old.get(name), new.get(name))]
    if not inner and len(key) == 2:  # a namespace or a preset without values comes or goes
        inner = [Change(what=".".join(key), before=before and {}, after=after and {})]
    yield from inner


def _looks_secret(name: str, *values: str | None) -> bool:
    words = re.sub(r"[\W_]+", "_", name)
    return bool(_SECRET_NAME.search(words)) or any(_SECRET_VALUE.search(value) for value in values if value)


def lines_of(project: str, changes: list[Change]) -> list[str]:
    """Return a heading and a line for each change. Without changes there are none."""
    return [f"~ project {project}", *(f"    {_line(change)}" for change in changes)] if changes else []


def counted(changes: list[Change]) -> str:
    """Return the end of a plan's summary, "" without changes."""
    return f"; {count(len(changes), 'project setting')} changed" if changes else ""


def _line(change: Change) -> str:
    what = plain(change["what"])
    before, after = (formatting.inline_json(value) for value in (change["before"], change["after"]))
    if change["before"] is None:
        return f"{what}: {shortened(after)} (new)"
    if change["after"] is None:
        return f"{what}: {shortened(before)} (removed)"
    same = next((at for at, pair in enumerate(zip(before, after, strict=False)) if pair[0] != pair[1]), 0)
    if same >= VALUE_CHARACTERS:
        before, after = (f"...{text[same - _CONTEXT_CHARACTERS :]}" for text in (before, after))
    return f"{what}: {shortened(before)} -> {shortened(after)}"


def shortened(text: str) -> str:
    """Return the beginning of a long value."""
    return text if len(text) <= VALUE_CHARACTERS else f"{text[:VALUE_CHARACTERS]}..."
