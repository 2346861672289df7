"""`prime cluster init`, `snapshot`, `resume` and `recover`: found a cluster by hand, save it, and start it again."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from agent.cli.common import RUN_FAILED, USAGE, count, exit_on, fail, format_option, listed, online
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting
from agent.util.timestamps import timestamp

if TYPE_CHECKING:
    from agent.backup.restore import NewCluster
    from agent.backup.salvage import Survivor
    from agent.backup.snapshot import Contents
    from agent.backup.snapshot_store import StoredFile
    from agent.cli import api

PLACE = click.argument("file", metavar="FILE", type=click.Path())
NEWEST_OPTION = click.option(
    "--newest", is_flag=True, help="Treat FILE as a backup store and use its newest intact snapshot."
)
DATA_DIR = click.option(
    "--data-dir",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="Data directory. Its agent must be stopped.",
)
ASSUME_STOPPED = click.option(
    "--assume-stopped",
    is_flag=True,
    help="Confirm that the original cluster's agents have stopped and, if it had only one, its work too.",
)


@click.command()
@DATA_DIR
@click.option("--secret-key", type=click.Path(path_type=Path), help="Key file for secrets, if outside the directory.")
def init(data_dir: Path, secret_key: Path | None) -> None:
    """Manually bootstrap a cluster on a stopped agent. The other agents in its --join list then join it.

    Agents with --join but without --bootstrap-expect wait until you bootstrap the cluster. Do this once, for one of
    them: stop it, run this command, and restart it as before.
    """
    from agent.backup import restore as recovery

    with _exit_on_error():
        identity = recovery.init(data_dir, secret_key)
    click.echo(f"cluster {identity.cluster} is initialized, with the agent {identity.agent} alone")
    click.echo("start it as before; agents without a cluster can then join it with --join")


@click.group(cls=LazyGroup)
def snapshot() -> None:
    """Save, inspect and restore cluster snapshots."""


@snapshot.command()
@PLACE
@click.option("--history/--no-history", default=True, help="Include finished runs and their files (the default).")
@online
def save(client: api.Client, file: str, history: bool) -> None:  # noqa: FBT001  click gives flags so
    """Save the cluster's run table, jobs, encrypted secrets and runs. Works through any agent.

    FILE can be a URL with an extension, such as s3://bucket/before.snapshot. A folder or any other URL is treated as a
    backup store, like backup-to. prime never deletes snapshots saved this way.

    The secret encryption key is not included, so back it up separately.
    """
    from agent.backup.snapshot_file import SnapshotError
    from agent.cli import snapshot_places as places
    from agent.store.errors import BackupStoreAway

    with exit_on(BackupStoreAway, SnapshotError, code=RUN_FAILED):
        saved, contents = places.save(file, client.text(("cluster", "snapshot"), history=history))
    summary = contents.described()
    click.echo(f"{saved}: {_summary_text(summary)}")
    _print_keys(summary)
    _warn_missing(contents.lacking)


@snapshot.command()
@PLACE
@NEWEST_OPTION
@format_option
def inspect(file: str, *, newest: bool) -> None:
    """Verify a snapshot and show its contents. No agent is required.

    FILE can be a URL. Given a backup store (see backup-to), the command lists its snapshots.
    """
    from agent.backup.snapshot_store import SnapshotStore
    from agent.cli import snapshot_places as places

    with _exit_on_error():
        place = places.existing(file)
        if newest:
            place, contents = places.newest_in(place)
        elif isinstance(place, SnapshotStore):
            places.show_store(place)
            return
        else:
            contents = _contents_of(place)
    summary = contents.described()
    summary |= {"saved_at": timestamp(summary.pop("time_ms")), "sound": True, "snapshot": str(place)}
    formatting.output(summary, lambda _: _print_snapshot(summary, contents.lacking))


def _contents_of(file: Path | StoredFile) -> Contents:
    from agent.backup.restore import pieces_of
    from agent.backup.snapshot import read
    from agent.backup.snapshot_file import SnapshotError

    try:
        return read(pieces_of(file))
    except SnapshotError as error:
        fail(f"{file}: {error}", RUN_FAILED)
    except OSError as error:
        fail(f"{file}: {error.strerror or error}", USAGE)


def _print_snapshot(summary: dict[str, Any], lacking: Sequence[str]) -> None:
    click.echo(f"{summary['snapshot']}: sound; {_summary_text(summary)}")
    click.echo(f"saved {summary['saved_at']} by {summary['agent']}, version {summary['version']}")
    click.echo(f"agents: {listed(summary['agents']) or 'none'}; projects: {listed(summary['projects']) or 'none'}")
    _print_keys(summary)
    _warn_missing(lacking)


@snapshot.command()
@PLACE
@NEWEST_OPTION
@DATA_DIR
@click.option("--secret-key", required=True, type=click.Path(path_type=Path), help="The original cluster's key file.")
@click.option(
    "--paused", is_flag=True, help="Do not start, send, mirror or delete anything until `prime cluster resume`."
)
@ASSUME_STOPPED
def restore(file: str, data_dir: Path, secret_key: Path, *, newest: bool, paused: bool, assume_stopped: bool) -> None:
    """Restore a snapshot into a new agent's data directory. That agent restarts the cluster, and others join it.

    The original cluster's agents must be stopped and never restarted, because the snapshot lacks their later changes.
    The command fails if any of them responds. To rehearse a restore while they are running, use --paused.

    FILE can be a URL. If --newest finds several clusters or generations in a store, it lists them instead of choosing.
    """
    from agent.backup import restore as recovery
    from agent.backup.snapshot_store import SnapshotStore
    from agent.cli import snapshot_places as places

    if paused and assume_stopped:
        fail("--assume-stopped has no effect with --paused; pass it to `prime cluster resume`", USAGE)
    with _exit_on_error():
        place = places.existing(file)
        contents = None
        if newest:
            place, contents = places.newest_in(place)
            click.echo(f"{place}: the newest intact snapshot, saved {timestamp(contents.header.time_ms)}")
        elif isinstance(place, SnapshotStore):
            fail(f"{file} is not a snapshot; add --newest for a store, or list it with `snapshot inspect`", USAGE)
        restored = recovery.restore(
            place, data_dir, secret_key, _now_ms(), assume_stopped=assume_stopped, paused=paused, contents=contents
        )
    _print_next_steps(restored, data_dir)


@click.command()
@ASSUME_STOPPED
@online
def resume(client: api.Client, assume_stopped: bool) -> None:  # noqa: FBT001  click gives flags so
    """Start the watchers of a restored cluster, or the whole cluster if it was restored with --paused.

    Watchers continue from the snapshot, so they load the files that arrived after it again.

    After --paused, the command fails if any agent from the original cluster responds. Past ticks are not run, and the
    timeouts of waiting runs restart.
    """
    response = client.post(("cluster", "resume"), {"assume_stopped": assume_stopped})
    formatting.advice(
        "the cluster has resumed; missed ticks will not run, and `prime problems` lists those that need a repair"
    )
    for note in response["notes"]:
        formatting.advice(note)


@click.command()
@DATA_DIR
@click.option(
    "--confirm", default="", metavar="CLUSTER", help="The cluster ID. Confirms the recovery and accepts any data loss."
)
@format_option
def recover(data_dir: Path, confirm: str) -> None:
    """Recover a cluster from one stopped agent after permanently losing a majority of voters.

    Without --confirm, the command only shows this agent's state. Compare all remaining agents, and recover only the one
    with the highest term, breaking ties by highest index. All others must start with empty data directories.
    """
    from agent.backup import salvage

    with _exit_on_error():
        if not salvage.is_unfinished(data_dir):
            survivor = salvage.inspect(data_dir)
            if confirm != survivor.identity.cluster:
                formatting.output(_described(survivor), lambda summary: _print_survivor(summary, survivor, data_dir))
                if confirm:
                    fail(f"--confirm {confirm}: expected {survivor.identity.cluster}; nothing was changed", USAGE)
                return
        elif not confirm:
            fail(f"{data_dir}: a recovery was interrupted; repeat it with --confirm CLUSTER to complete it", USAGE)
        restored = salvage.recover(data_dir, _now_ms())
    formatting.output(
        {"agent": restored.identity.agent, "cluster": restored.identity.cluster, **_position(restored)},
        lambda _: _print_recovered(restored, data_dir),
    )


def _print_recovered(restored: NewCluster, data_dir: Path) -> None:
    _print_next_steps(restored, data_dir)
    click.echo(f"the previous files are in {data_dir}/before-generation-{restored.identity.generation}")


def _position(restored: NewCluster) -> dict[str, Any]:
    rows = restored.table.rows
    return {"generation": rows.generation, "index": rows.index, "lacking": restored.lacking}


def _described(survivor: Survivor) -> dict[str, Any]:
    rows = survivor.table.rows
    return {
        "cluster": survivor.identity.cluster,
        "generation": rows.generation,
        "agent": survivor.identity.agent,
        "term": survivor.term,
        "index": survivor.index,
        "committed": survivor.committed,
        "last_change": timestamp(rows.time_ms),
        "others": sorted(agent.id for agent in survivor.other_agents),
        "unfinished_runs": len(rows.runs),
        "open_attempts": sum(survivor.open_attempts.values()),
        "lacking": survivor.lacking,
    }


def _print_survivor(summary: dict[str, Any], survivor: Survivor, data_dir: Path) -> None:
    click.echo(f"cluster {summary['cluster']}, generation {summary['generation']}, agent {summary['agent']}")
    click.echo(f"term {summary['term']}, index {summary['index']}; the last change was at {summary['last_change']}")
    click.echo(f"kept: all changes up to then, with {count(summary['unfinished_runs'], 'unfinished run')}")
    click.echo("lost: later changes that were accepted but are not on this disk")
    click.echo(
        f"abandoned: {count(summary['open_attempts'], 'attempt')}; each job's `on_agent_lost` decides what happens"
    )
    click.echo(f"removed for good: {listed([*summary['others'], survivor.identity.agent])}; this agent gets a new id")
    _warn_missing(survivor.lacking)
    click.echo(
        f"nothing was changed. To go ahead: prime cluster recover --data-dir {data_dir} --confirm {summary['cluster']}"
    )


def _print_next_steps(restored: NewCluster, data_dir: Path) -> None:
    rows = restored.table.rows
    click.echo(
        f"cluster {rows.cluster} begins generation {rows.generation} with the agent {restored.identity.agent} alone"
    )
    _warn_missing(restored.lacking)
    _print_labels(restored.labels)
    if rows.awaits_admin and rows.tokens:
        click.echo("the bootstrap token works again until you create an admin token: prime token new NAME --role admin")
    if rows.pause is not None:
        click.echo("the cluster is paused: it starts, sends, mirrors and deletes nothing until `prime cluster resume`")
        click.echo("to inspect it, start it without the settings and ports of a live agent:")
        click.echo(f'  prime agent start --config="" --data-dir {data_dir} --http HOST:PORT --bind HOST:PORT')
    click.echo("next steps:" if rows.pause is None else "to let it take over:")
    click.echo("  1. create a new cluster key, unknown to the old hosts: prime cluster key new --out FILE")
    click.echo(f"  2. prime agent start --data-dir {data_dir} --cluster-key FILE ...")
    click.echo("  3. start the other agents with the same key, --join, and empty directories (leave keep/ in them)")
    if rows.pause is not None:
        click.echo("  4. stop the original cluster permanently, then run: prime cluster resume")
        _print_rolled_back(restored)
        return
    if rows.hold_ms:
        click.echo(f"work is assigned {rows.hold_ms / 1000:g} s after the start, once the old leases have expired")
    click.echo("schedules continue with their next tick. Do not restart the old agents")
    _print_held_watchers(restored)
    click.echo("later deployments and repairs are lost: run `prime job apply`, and then `prime repair --all`")
    _print_rolled_back(restored)


def _print_labels(labels: dict[str, list[str]]) -> None:
    if labels:
        click.echo("these jobs only run on an agent that has their label, so add it to that agent's `labels` setting:")
    for label, jobs in labels.items():
        click.echo(f"  {label}: {listed(jobs)}")


def _print_held_watchers(restored: NewCluster) -> None:
    from agent.runtable.ticks import held_watchers

    rows = restored.table.rows
    if held := held_watchers.paths(rows):
        jobs = [f"{path.partition('/')[0]}/{rows.triggered[path].starts.target}" for path in held]
        click.echo(f"these jobs' watchers wait, because they would load later files again: {listed(jobs)}")
        click.echo("  move away the files that must not be loaded twice, then run: prime cluster resume")


def _print_rolled_back(restored: NewCluster) -> None:
    from agent.backup.rolled_back import rolled_back

    click.echo("this state was rolled back too, and `prime job apply` cannot update it. Redo any later changes first:")
    for state in rolled_back(restored.table.rows):
        click.echo(f"  {state.kind}: {listed(state.names) or 'none'} (see `{state.command}`)")
    click.echo("  secrets, tokens, the access file, cluster limits and dismissed problems")


def _print_keys(summary: dict[str, Any]) -> None:
    keys = summary["secret_keys"]
    if keys:
        click.echo(f"the secrets key is not included: also back up the key file that contains {' and '.join(keys)}")


def _warn_missing(lacking: Sequence[str]) -> None:
    if lacking:
        names = listed([digest[:12] for digest in lacking])
        formatting.note(f"warning: cannot find {count(len(lacking), 'job or run file')}: {names}")
        formatting.note("reapply the jobs; runs that need these files will fail")


def _summary_text(summary: dict[str, Any]) -> str:
    runs = sum(summary["unfinished_runs"].values())
    parts = [
        f"cluster {summary['cluster']}, generation {summary['generation']}, index {summary['index']}",
        f"{count(summary['jobs'], 'job')}, {count(summary['secrets'], 'secret')}, {count(runs, 'unfinished run')}",
        count(summary["finished_runs"], "finished run") if summary["history"] else "no finished runs",
        f"{count(summary['blobs'], 'file')} of {summary['blob_bytes']} bytes",
    ]
    return "; ".join(parts)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


@contextmanager
def _exit_on_error() -> Iterator[None]:
    """Map errors of offline commands to a message and an exit code: 1 for damage or a full disk, else 2."""
    from agent.backup.restore import RecoveryError
    from agent.backup.snapshot_file import SnapshotError
    from agent.errors import ConfigError
    from agent.security.key_file import KeyFileError
    from agent.store.errors import StoreError
    from consensus.errors import LogError

    try:
        yield
    except (RecoveryError, ConfigError, KeyFileError) as error:
        fail(str(error), USAGE)
    except (SnapshotError, LogError, StoreError) as error:
        fail(str(error), RUN_FAILED)
    except OSError as error:
        fail(f"{error.filename or ''}: {error.strerror or error}", RUN_FAILED)
