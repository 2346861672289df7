"""`prime wal`: inspect the durable log of an agent without changing it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from agent.cli.common import RUN_FAILED, USAGE, count, fail, format_option
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from consensus.disk.wal_verify import Report
    from consensus.errors import LogError

DIR = click.argument("directory", metavar="DIR", type=click.Path(exists=True, file_okay=False, path_type=Path))


@click.group(cls=LazyGroup)
def wal() -> None:
    """Inspect a stopped agent's write-ahead log, read-only. DIR is the data directory or its `log` folder.

    The exit code is 1 if something is damaged.
    """


@wal.command()
@DIR
@format_option
def inspect(directory: Path) -> None:
    """Show a log's identity, segments, snapshots and problems."""
    report = _report(directory)
    formatting.output({**_described(report), **_verdict(report)}, lambda _: _show(report))
    _end(report)


@wal.command()
@DIR
@format_option
def verify(directory: Path) -> None:
    """Check every record, snapshot and vote in a log. Shows each problem with its file and byte offset."""
    report = _report(directory)
    formatting.output(_verdict(report), lambda verdict: _show_verdict(verdict, report))
    _end(report)


def _show_verdict(verdict: dict[str, Any], report: Report) -> None:
    if verdict["problems"]:
        rows = [(problem["file"], problem["offset"], problem["problem"]) for problem in verdict["problems"]]
        formatting.table(["FILE", "OFFSET", "PROBLEM"], rows)
    else:
        files = report.files
        records = sum(segment.last_index - segment.first_index + 1 for segment in files.segments)
        snapshots = count(len(files.snapshots), "snapshot")
        click.echo(f"{files.directory}: sound; {count(records, 'record')}, {snapshots}")
    _show_torn(report)


def _report(directory: Path) -> Report:
    """Read and check a whole log. Exits with code 2 if there is none."""
    from consensus.disk.wal_verify import verify as check
    from consensus.errors import LogError

    inner = directory / "log"
    log_directory = inner if inner.is_dir() else directory
    try:
        report = check(log_directory)
    except LogError as error:
        fail(str(error), RUN_FAILED)
    except FileNotFoundError as error:
        fail(f"{error.filename} disappeared while it was being read; stop the agent that uses it, or try again", USAGE)
    files = report.files
    if files.durable_index is None and not files.segments and not report.errors:
        fail(f"{log_directory}: no log found; pass an agent's data directory or its `log` folder", USAGE)
    return report


def _end(report: Report) -> None:
    if report.errors:
        fail(f"{report.files.directory}: {count(len(report.errors), 'problem')}; nothing was changed", RUN_FAILED)


def _verdict(report: Report) -> dict[str, Any]:
    torn = report.torn
    return {
        "directory": str(report.files.directory),
        "sound": not report.errors,
        "torn": None if torn is None else {"file": str(torn[0]), "offset": torn[1], "bytes": torn[2]},
        "problems": [_problem(error) for error in report.errors],
    }


def _problem(error: LogError) -> dict[str, Any]:
    from consensus.errors import LogDamaged

    if isinstance(error, LogDamaged):
        return {"file": str(error.path), "offset": error.offset, "problem": error.problem}
    return {"file": None, "offset": None, "problem": str(error)}


def _described(report: Report) -> dict[str, Any]:
    files = report.files
    log = report.log
    identity = report.identity
    vote = report.vote
    return {
        "identity": None
        if identity is None
        else {"cluster": identity.cluster, "node": identity.node, "incarnation": identity.incarnation},
        "term": vote[0] if vote else None,
        "vote": vote[1] if vote else None,
        "durable_record": files.durable_index,
        "entries": None if log is None else {"first": _first(report), "last": log.log.positions.last},
        "commit": None if log is None else log.log.commit,
        "segments": [
            {
                "file": str(segment.path),
                "first_record": segment.first_index,
                "last_record": segment.last_index,
                "size": segment.size,
                "end": segment.end,
            }
            for segment in files.segments
        ],
        "snapshots": [
            _snapshot(report, snapshot.index, snapshot.path, snapshot.size, snapshot.problem)
            for snapshot in files.snapshots
        ],
    }


def _first(report: Report) -> int:
    assert report.log is not None
    return report.log.log.positions.last - len(report.log.log.entries) + 1


def _snapshot(report: Report, record: int, path: Path, size: int, problem: str | None) -> dict[str, Any]:
    head = report.heads.get(record)
    return {
        "file": str(path),
        "record": record,
        "size": size,
        "index": head.meta.index if head else None,
        "term": head.meta.term if head else None,
        "voters": list(head.meta.conf_state.voters) if head else None,
        "problem": problem,
    }


def _show(report: Report) -> None:
    """Print the identity, the progress, the files and the problems of a log."""
    described = _described(report)
    if report.identity is not None:
        click.echo(report.identity)
    elif report.plain:
        click.echo("not a Raft log: the agent identity file is missing")
    if report.vote is not None:
        click.echo(f"term {described['term']}, vote {described['vote'] or 'none'}", nl=False)
        click.echo(f", committed {described['commit']}" if report.log else "")
    click.echo(f"durable up to record {described['durable_record']}")
    rows: list[list[Any]] = [
        [
            Path(segment["file"]).name,
            f"{segment['first_record']}-{segment['last_record']}",
            segment["size"],
            segment["end"],
            None,
            None,
        ]
        for segment in described["segments"]
    ]
    rows += [
        [Path(snapshot["file"]).name, snapshot["record"], snapshot["size"], None, snapshot["index"], snapshot["term"]]
        for snapshot in described["snapshots"]
    ]
    formatting.table(["FILE", "RECORDS", "SIZE", "END", "INDEX", "TERM"], rows)
    if report.log is not None and report.log.log.entries:
        click.echo(f"entries {described['entries']['first']} to {described['entries']['last']}")
    _show_torn(report)
    for error in report.errors:
        problem = _problem(error)
        position = f"{problem['file']}: byte {problem['offset']}: " if problem["file"] else ""
        click.echo(f"{position}{problem['problem']}")


def _show_torn(report: Report) -> None:
    if report.torn is not None:
        path, offset, size = report.torn
        click.echo(
            f"{path}: byte {offset}: {size} bytes of a torn write, never acknowledged; the next start removes them"
        )
