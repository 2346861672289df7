"""Pipelines on the command line: `job run` starts them, `run` shows and changes them by their ids, `p-...`."""

from __future__ import annotations

import threading
from collections import Counter
from typing import Final

import click

from agent.cli import api
from agent.cli.commands.follow import WAIT_S, Follower, Screen, heads, leave, warn_if_dropped, warn_if_function_skipped
from agent.cli.commands.lost_work import show_unlogged_warnings
from agent.cli.common import RUN_FAILED, USAGE, WENT_WELL, count, fail, listed
from agent.cli.terminal import formatting
from agent.util.ids import PIPELINE

LOOK_S: Final = 1  # seconds until a change is shown, at most
CAUSE_S: Final = 5  # seconds that a run is held back, at most, until each run that it waited for has been shown


def is_pipeline(run_id: str) -> bool:
    """Return whether an id belongs to a pipeline."""
    return run_id.startswith(PIPELINE)


def scope_of(*, upstream: bool, downstream: bool, pipeline: bool) -> str | None:
    """Return which jobs run with the named one. None: it runs alone."""
    if pipeline or (upstream and downstream):
        return "pipeline"
    return "upstream" if upstream else "downstream" if downstream else None


def after_submit(client: api.Client, started: api.PipelineView, *, wait: bool, follow: bool) -> None:
    """Print the ids of the pipeline and its runs, or wait for the end and exit with its result."""
    if wait or follow:  # the user may need the id before the end, which can take hours
        formatting.note(f"submitted pipeline {started['id']}")
    if follow:
        end(_follow(client, started, err=formatting.wants_document())[0], shown=True)
    elif wait:
        end(wait_for_pipeline(client, started["id"]))
    else:
        formatting.output({"pipeline": started}, lambda _: _show_ids(started))


def _show_ids(started: api.PipelineView) -> None:
    click.echo(started["id"])
    for run in started["runs"]:
        click.echo(f"{run['id']} {run['project']}/{run['job']}")
    formatting.note(f"see `prime run show {started['id']}`, or wait for it with `prime run wait {started['id']}`")


def end(final: api.PipelineView, *, shown: bool = False) -> None:
    """Print how a pipeline ended, and exit with code 1 if it failed. shown: its runs were followed."""
    formatting.output({"pipeline": final}, f"{final['id']} {final['state']}" if shown else lambda _: _show(final))
    for run in final["runs"]:
        warn_if_dropped(run)
        show_unlogged_warnings(run)
        if shown:
            warn_if_function_skipped(run)
        for instance in () if shown else run["instances"]:
            for warning in formatting.lost_work(instance).values():
                formatting.note(f"{run['job']}/{instance['name']}: warning: {warning}")
    if final["state"] not in WENT_WELL:
        raise SystemExit(RUN_FAILED)


def wait_for_pipeline(client: api.Client, pipeline: str) -> api.PipelineView:
    """Wait until all runs of a pipeline have ended, and return it. Ctrl-C leaves them running."""
    try:
        current = client.get(("pipelines", pipeline))["pipeline"]
        while not _ended(current):
            current = client.patient(lambda: client.poll(("pipelines", pipeline, "wait"), WAIT_S))["pipeline"]
    except KeyboardInterrupt:
        leave(pipeline)
    return current


def _follow(
    client: api.Client,
    started: api.PipelineView,
    *,
    err: bool = False,
    selection: api.InstanceLogsQuery | None = None,
    times: bool = False,
) -> tuple[api.PipelineView, list[Follower]]:
    """Show all runs until they end. Each run has a thread, which shows it from its start as `follow_run` does.

    The runs that a run waited for are shown before it, also if the agent reports all of them at once.
    """
    screen = Screen(err=err)
    threads = dict[str, threading.Thread]()
    current = started
    followers: list[Follower] = []
    names = _names(started)
    screen.widen(head for run in started["runs"] for head in heads(run, names[run["id"]]))

    def begin(run: api.RunView) -> threading.Thread:
        run_id = run["id"]
        name = names[run["id"]]
        query = selection or {}
        follower = Follower(client.copy(), run_id, screen, query, times=times, pipeline=started["id"], name=name)
        followers.append(follower)
        causes = [threads[word] for gate in run["gates"] for word in gate["what"].split() if word in threads]

        def show_after_causes() -> None:
            for cause in causes:
                cause.join(CAUSE_S)
            follower.follow_beside()

        thread = threading.Thread(target=show_after_causes, daemon=True)
        thread.start()
        return thread

    try:
        while True:
            for run in current["runs"]:
                if run["id"] not in threads and run["state"] != "queued":
                    threads[run["id"]] = begin(run)
            if _ended(current):
                break
            current = client.patient(lambda: client.poll(("pipelines", started["id"], "wait"), LOOK_S))["pipeline"]
        for thread in threads.values():
            thread.join()
    except KeyboardInterrupt:
        leave(started["id"], ended=_ended(current))
    return current, followers


def logs(client: api.Client, pipeline: str, selection: api.InstanceLogsQuery, *, follow: bool, times: bool) -> None:
    """Print the output of all started instances, ordered by time. follow: print it live until all runs have ended.

    Raises ClientError if output is missing, after the rest was shown.
    """
    from agent.cli.commands import merged_logs

    current = client.get(("pipelines", pipeline))["pipeline"]
    if follow:
        _, followers = _follow(client, current, selection=selection, times=times)
        if lacking := next(filter(None, (follower.lacking for follower in followers)), None):
            raise lacking
        return
    names = _names(current)
    started = {
        f"{names[run['id']]}/{instance['name']}": (run["id"], instance["name"])
        for run in current["runs"]
        for instance in run["instances"]
        if instance["attempts"] and not instance["items"]  # its items have the output
    }
    merged_logs.show(client, started, selection, times=times)


def _names(pipeline: api.PipelineView) -> dict[str, str]:
    """Return a display name for each run: its job, with the project if two jobs have the same name."""
    jobs = Counter(run["job"] for run in pipeline["runs"])
    return {
        run["id"]: run["job"] if jobs[run["job"]] == 1 else f"{run['project']}/{run['job']}" for run in pipeline["runs"]
    }


def _ended(pipeline: api.PipelineView) -> bool:
    return all(run["finished_at"] is not None for run in pipeline["runs"])


def _show(pipeline: api.PipelineView) -> None:
    """Print a pipeline with its runs."""
    state = formatting.coloured(pipeline["state"], formatting.COLOURS.get(pipeline["state"]))
    click.echo(f"pipeline {pipeline['id']}  {state}")
    rows = [
        (
            run["id"],
            f"{run['project']}/{run['job']}",
            formatting.state_of(run),
            run["reason"],
            formatting.duration(run["started_at"], run["finished_at"]) or None,
            formatting.day(run),
            ", ".join(gate["what"] for gate in run["gates"] if gate["state"] == "waiting") or None,
        )
        for run in pipeline["runs"]
    ]
    formatting.table(["RUN", "JOB", "STATE", "REASON", "TOOK", "DATA", "WAITS FOR"], rows)
    _note_forgotten(pipeline)


def _note_forgotten(pipeline: api.PipelineView) -> None:
    forgotten = pipeline["forgotten"]
    if forgotten:
        formatting.note(f"not shown: {count(len(forgotten), 'run')} whose records were pruned: {listed(forgotten)}")


def explain(client: api.Client, pipeline: str) -> None:
    """Explain the state of each run of a pipeline that has not succeeded, in the order of their dependencies."""
    current = client.get(("pipelines", pipeline))["pipeline"]
    open_ = [run["id"] for run in current["runs"] if run["state"] not in WENT_WELL]
    explained = {run_id: client.get(("runs", run_id, "explain")) for run_id in open_}
    formatting.output({"pipeline": current, "explained": explained}, lambda _: _show_explained(current, explained))


def _show_explained(current: api.PipelineView, explained: dict[str, api.ExplainAnswer]) -> None:
    names = _names(current)
    rows = [(names[run_id], *row) for run_id, response in explained.items() for row in formatting.explained(response)]
    if rows:
        formatting.table(["JOB", "INSTANCE", "STATE", "SINCE", "UNTIL", "WHY"], rows)
    if len(explained) < len(current["runs"]):
        formatting.note(f"{count(len(current['runs']) - len(explained), 'run')} in the pipeline succeeded")
    _note_forgotten(current)
    for run_id, response in explained.items():
        for text in formatting.exceptions(response):
            click.echo(f"{names[run_id]}/{text}")
    for run in current["runs"]:
        if run["state"] == "failed":
            formatting.note(f"output of {names[run['id']]}: `prime run logs {run['id']}`")


def show_gates(gates: list[api.GateExplanationView]) -> None:
    """Print what a run waits for: each gate, and the runs or ticks that keep it closed."""
    if not gates:
        return
    click.echo("")
    rows = [
        (gate["what"], "met" if gate["state"] == "open" else gate["state"], gate["since"], gate["until"], gate["why"])
        for gate in gates
    ]
    formatting.table(["WAITS FOR", "STATE", "SINCE", "UNTIL", "WHY"], rows)
    open_ = [
        awaited
        for gate in gates
        if gate["state"] == "waiting"
        for awaited in gate["awaited"]
        if awaited["scheduled_at"]
    ]
    if open_:
        click.echo("")
        ticks = [(one["job"], one["scheduled_at"], one["state"], one["run"], formatting.day(one)) for one in open_]
        formatting.table(["JOB", "TICK", "STATE", "RUN", "DATA"], ticks)
    for gate in gates:
        if command := gate["command"]:
            job = gate["awaited"][0]["job"]
            elsewhere = "If another scheduler runs it, use `prime run import`"
            formatting.note(f"{job} has not run yet; run it with `{command}`. {elsewhere}")


def get(client: api.Client, pipeline: str) -> None:
    """Fetch a pipeline and print it."""
    formatting.output(client.get(("pipelines", pipeline)), lambda response: _show(response["pipeline"]))


def show_change(response: api.AcceptedPipelineAnswer, outcome: str) -> None:
    """Print a pipeline that was cancelled or retried."""
    formatting.output(response, lambda _: _show_change(response["pipeline"], outcome))


def _show_change(pipeline: api.PipelineView, outcome: str) -> None:
    click.echo(f"{pipeline['id']} {outcome}: {pipeline['state']}")
    _note_forgotten(pipeline)


def only_runs(run_id: str, verb: str) -> None:
    """Exit with code 2 if the id belongs to a pipeline, not to a run."""
    if is_pipeline(run_id):
        fail(f"{run_id} is a pipeline, but `prime run {verb}` requires a run; see `prime run show {run_id}`", USAGE)
