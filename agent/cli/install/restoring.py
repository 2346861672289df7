"""`prime install --restore`: the checks of a snapshot, and its restore into the service's data directory."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

from agent.backup import restore as recovery
from agent.backup import snapshot
from agent.backup.snapshot_store import SnapshotStore, StoredFile
from agent.cli import snapshot_places
from agent.cli.install import host, plan
from agent.cli.install.errors import OtherInstallation
from agent.cli.install.plan import Restore
from agent.cli.terminal import formatting
from agent.config import sources
from agent.runtable.ticks import held_watchers
from agent.store.identity import load_identity
from agent.util.files import remove_tree
from agent.util.text import listed

REPORTED: Final = ("cannot-run-as/", "keep/", "keep-volume/", "pod-template/", "tasks-can-read/")
UNFINISHED: Final = plan.SETTINGS.with_name("restoring")  # the data directory was empty before this file was written


def check(step: Restore) -> dict[str, str]:
    """Return the labels of the snapshot's agent, or none if it had several. Raises PrimeError and OSError."""
    rows = _read(step.place)[1].table.rows
    found = load_identity(plan.DATA) if host.has_started() else None
    if found is not None and (found.cluster != rows.cluster or found.generation <= rows.generation):
        hint = f"stop the service and move {plan.DATA} aside, or see docs/install.md#uninstall"
        raise OtherInstallation(f"{plan.DATA} contains an agent's data, so nothing was restored", hint)
    agents = [agent for agent in rows.agents.values() if not agent.ephemeral]
    if len(agents) != 1:
        return {}
    return {name: value for name, value in agents[0].labels.items() if _is_setting(name)}


def _is_setting(label: str) -> bool:
    """Return whether a label comes from the `labels` setting. An agent reports the others itself."""
    return "=" not in label and not label.startswith(REPORTED)


def restore(step: Restore) -> None:
    """Restore the snapshot, and print what still needs the operator. Raises as `recovery.restore`."""
    file, contents = _read(step.place)
    left = [entry for entry in plan.DATA.iterdir() if entry.name not in recovery.MAY_EXIST]
    if UNFINISHED.exists():
        for entry in left:
            remove_tree(entry)
    elif not left:
        UNFINISHED.touch()
    now_ms = time.time_ns() // 1_000_000
    restored = recovery.restore(
        file, plan.DATA, step.secret_key, now_ms, assume_stopped=step.assume_stopped, contents=contents
    )
    UNFINISHED.unlink()
    own = {f"{name}={value}" for name, value in sources.gather({}, {}, plan.SETTINGS).config.labels}
    for label, jobs in restored.labels.items():
        if label not in own:
            formatting.note(f"warning: {listed(jobs)} cannot run until an agent has {label} in its `labels` setting")
    if restored.lacking:
        formatting.note("warning: the snapshot lacks some job files; apply your jobs again")
    if restored.table.rows.pause is not None or held_watchers.paths(restored.table.rows):
        formatting.note("note: some jobs wait until you run `prime cluster resume`")
    formatting.note("note: changes after the snapshot are lost; see docs/backup.md#the-first-start")


def _read(place: str) -> tuple[Path | StoredFile, snapshot.Contents]:
    found = snapshot_places.existing(place)
    if isinstance(found, SnapshotStore):
        return snapshot_places.newest_in(found)
    return found, snapshot.read(recovery.pieces_of(found))
