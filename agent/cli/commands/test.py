"""`prime test`: tests of the jobs and pipelines in a project folder."""

from __future__ import annotations

import shlex
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from agent.cli.commands.private_agents import is_plain
from agent.cli.common import (
    REFUSED,
    RUN_FAILED,
    UNREACHABLE,
    USAGE,
    client_errors,
    client_of,
    count,
    environment_name,
    fail,
    format_option,
    no_environment,
    open_folder,
    python_option,
    show_problems,
)
from agent.cli.completion import folder_jobs
from agent.cli.lazy import Command
from agent.cli.systems import suggest_container, typed_words
from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from agent.project.environments import Environment
    from agent.project.folder import Folder
    from agent.testing.case import Case
    from agent.testing.coverage import Coverage
    from agent.testing.outcome import Outcome
    from agent.testing.runner import Runner
    from agent.testing.selection import Selected, Selection

NEEDS_AGENT: Final = "a test that runs its job (`--level render` selects the others)"
WIDTH: Final = 78  # of the first line of a result
COLOURS: Final = {"failed": "red", "error": "red", "skipped": "yellow", "passed": "green"}
WORDS: Final = {"failed": "FAIL", "error": "ERROR", "skipped": "SKIP", "passed": "PASS"}


@click.command(cls=Command)
@click.argument("what", nargs=-1, shell_complete=folder_jobs, metavar="[WHAT]...")
@click.option("-k", "text", default="", help="Only tests with this text in their job or name.", metavar="TEXT")
@click.option(
    "--level", type=click.Choice(["render", "all"]), default="all", help="render: only tests that run nothing."
)
@click.option("--changed-since", help="Only tests affected by changes since this Git ref.", metavar="REVISION")
@click.option(
    "--environment", default="", help="Where tests run: a name from environments.yaml. Default: test.", metavar="NAME"
)
@click.option(
    "-j", "at_a_time", default=4, show_default=True, type=click.IntRange(1, 100), help="Number of parallel tests."
)
@click.option("--fail-fast", is_flag=True, help="Stop after the first test that does not pass.")
@click.option("--keep", is_flag=True, help="Keep the runs, files and agent of failed tests.")
@click.option("--list", "listing", is_flag=True, help="Show the selected tests without running them.")
@click.option("--coverage", is_flag=True, help="Also show what no test covers.")
@click.option(
    "--junit",
    type=click.Path(dir_okay=False, writable=True, path_type=Path),
    help="Also write a JUnit report for CI.",
    metavar="FILE",
)
@python_option
@format_option
def test(
    what: tuple[str, ...],
    text: str,
    level: str,
    changed_since: str | None,
    environment: str,
    at_a_time: int,
    fail_fast: bool,  # noqa: FBT001  click gives flags so
    keep: bool,  # noqa: FBT001
    listing: bool,  # noqa: FBT001
    coverage: bool,  # noqa: FBT001
    junit: Path | None,
) -> None:
    """Run the project's tests, or only those for the jobs, files or folders in WHAT.

    Exit codes: 0 all tests passed or were skipped, 1 a test failed, 2 a test file has errors or no test was found, 3 no
    agent could be started or reached, 4 the agent does not accept tests.
    """
    from agent.testing.coverage import coverage_of
    from agent.testing.reports import as_json, as_junit
    from agent.testing.runner import Runner, running
    from agent.testing.selection import Selection

    folder = _folder_of(what)
    place = _environment(folder, environment or environment_name())
    folder.imports_at_once = not place.host
    folder.keep_imports(what)
    chosen = _select(folder, Selection(what, text, level == "render"), changed_since)
    if place.host and not listing and running(place, chosen.cases):
        chosen = _without_other_teams(chosen, place)
    _check(folder, chosen, changed_since)
    if listing:
        _list(folder, chosen.cases)
        return
    plain = not place.host and bool(running(place, chosen.cases)) and is_plain(NEEDS_AGENT)
    if junit is not None:
        _make_room(junit)
    begin_s = time.monotonic()
    runner = Runner(chosen.suite.index, place, client_of, at_a_time=at_a_time, keep=keep, plain=plain)
    with _or_container(folder) if plain else nullcontext(), client_errors():
        outcomes = _run(folder, runner, chosen.cases, fail_fast=fail_fast, quiet=formatting.wants_document())
    took_s = time.monotonic() - begin_s
    gaps = coverage_of(chosen.suite.index, chosen.cases, outcomes) if coverage else None
    if not formatting.wants_document():
        _show_gaps(gaps)
    formatting.output(as_json(outcomes, took_s, gaps), _summary(outcomes, took_s))
    if runner.kept is not None:
        url = runner.kept.url
        kept = runner.kept.folder
        formatting.note(f"the agent for the failed tests is still running; see `prime --host {url} run list`")
        formatting.note(f"to stop it: kill {runner.kept.pid} && rm -r {kept}")
    if junit is not None:
        try:
            junit.write_bytes(as_junit(outcomes))
        except OSError as error:
            fail(f"cannot write {junit}: {error.strerror}", USAGE)
    if any(outcome.state in ("failed", "error") for outcome in outcomes):
        raise SystemExit(RUN_FAILED)


@contextmanager
def _or_container(folder: Folder) -> Iterator[None]:
    """Print the command for a container if the private agent fails."""
    try:
        yield
    except SystemExit as end:
        if end.code == UNREACHABLE:
            suggest_container(typed_words(), folder.root)
        raise


def _make_room(file: Path) -> None:
    """Create the folder of a report before the tests run. Exits with code 2 if no file can be created there."""
    try:
        if not file.exists():  # else click has checked it
            file.parent.mkdir(parents=True, exist_ok=True)
            tempfile.TemporaryFile(dir=file.parent).close()
    except OSError as error:
        fail(f"cannot write {file}: {error.strerror}", USAGE)


def _environment(folder: Folder, name: str) -> Environment:
    """Return the environment of that name, or the default one. Exits with code 2 if no test may run there."""
    from agent.jobspec.errors import has_errors
    from agent.project.environments import TEST, Environment, read_environments
    from agent.project.layout import ENVIRONMENTS_FILE

    environments, problems = read_environments(folder)
    show_problems(problems, folder)
    if has_errors(problems):
        fail(f"{ENVIRONMENTS_FILE} has errors", USAGE)
    if not name and TEST not in environments:
        return Environment()
    if (name or TEST) not in environments:
        fail(no_environment(name, environments), USAGE)
    found = environments[name or TEST]
    if found.host and not found.tests_allowed:
        fail(f"tests are not allowed at {found.host}; set `tests: allowed` in {ENVIRONMENTS_FILE}", USAGE)
    return found


def _folder_of(what: Iterable[str]) -> Folder:
    """Return the project of the named files and folders, else that of the current folder."""
    from agent.project.layout import find_folder

    paths = [Path(word) for word in what if Path(word).exists()]
    folder = open_folder(paths[0] if paths else ".")
    for path in paths:
        if find_folder(path) != folder.root:
            fail(f"{paths[0]} and {path} are in different projects; test them separately", USAGE)
    return folder


def _select(folder: Folder, selection: Selection, changed_since: str | None) -> Selected:
    """Return the selected tests. Exits with code 2 if the selection names something unknown."""
    from dataclasses import replace

    from agent.testing.changes import NoRevision, affected_tests
    from agent.testing.selection import NothingNamed, select

    try:
        chosen = select(folder, selection)
        if changed_since is not None:
            affected = affected_tests(chosen.suite.index, chosen.cases, changed_since)
            if affected.unassigned:
                formatting.note(f"{folder.shown(affected.unassigned)} changed, which can affect every test")
            chosen = replace(chosen, cases=affected.cases)
    except NothingNamed as error:
        fail(str(error), USAGE)
    except NoRevision as error:
        fail(f"--changed-since {changed_since}: {error}", USAGE)
    return chosen


def _without_other_teams(chosen: Selected, place: Environment) -> Selected:
    """Leave out the tests for which the caller has no grant, with a note. Exits if that leaves none."""
    from agent.cli.connection.own_namespaces import own_namespaces
    from agent.testing.selection import in_namespaces
    from agent.util.text import listed

    project = chosen.suite.index.project
    with client_errors():
        own = own_namespaces(client_of(place.host), project)
    if own is None:
        return chosen
    kept, others = in_namespaces(chosen, own)
    needed = listed([f"user@{project}/{name}" for name in sorted(others)])
    if not kept.cases and not kept.problems:
        fail(f"these tests require the {needed} grant; ask an admin for it", REFUSED)
    if left_out := len(chosen.cases) - len(kept.cases):
        formatting.note(f"note: skipped {count(left_out, 'test')} because you lack {needed}")
    return kept


def _check(folder: Folder, chosen: Selected, changed_since: str | None) -> None:
    """Show the problems of the test files. Exits with code 2 if they have errors, or if no test is selected."""
    from agent.jobspec.errors import has_errors

    show_problems(chosen.problems, folder)
    if has_errors(chosen.problems):
        fail("nothing was tested; fix the test files first", USAGE)
    if not chosen.cases and changed_since is not None:
        formatting.note(f"no job with tests has changed since {changed_since}")
    elif not chosen.cases:
        found = "no tests match" if chosen.suite.cases else "the project has no tests: files named *.test.yaml"
        fail(found, USAGE)


def _list(folder: Folder, cases: Sequence[Case]) -> None:
    tests = [
        {"name": case.name, "job": case.job, "scope": str(case.scope), "file": case.file, "line": case.position.line}
        for case in cases
    ]
    rows = ((case.job, case.name, str(case.scope), f"{folder.shown(case.file)}:{case.position.line}") for case in cases)
    formatting.output({"tests": tests}, lambda _: formatting.table(["JOB", "TEST", "SCOPE", "FILE"], rows))


def _run(folder: Folder, runner: Runner, cases: Sequence[Case], *, fail_fast: bool, quiet: bool) -> list[Outcome]:
    """Run the tests, and print each result when it is there. Returns all outcomes in order."""
    outcomes = []
    with closing(runner.run(cases)) as ended:
        for outcome in ended:
            outcomes.append(outcome)
            if not quiet:
                _show(folder, outcome)
            if fail_fast and outcome.state in ("failed", "error"):
                break
    order = {(case.file, case.name): number for number, case in enumerate(cases)}
    return sorted(outcomes, key=lambda outcome: order[outcome.case.file, outcome.case.name])


def _show_gaps(gaps: Coverage | None) -> None:
    if gaps is None:
        return
    click.echo(f"jobs without a test: {', '.join(gaps.untested) or 'none'}")
    click.echo(f"instances that no test really runs: {', '.join(gaps.never_ran) or 'none'}")
    click.echo(f"instances that no test makes fail: {', '.join(gaps.never_failed) or 'none'}")


def _show(folder: Folder, outcome: Outcome) -> None:
    """Print a result: what differs, what has not run, and the command that runs the test alone.

    A test that has passed is printed only if it has not really run everything.
    """
    from agent.testing.reports import lines_of, not_run

    case = outcome.case
    state = str(outcome.state)
    head = f"{case.job}: {case.name}"
    took = f"{outcome.took_s:.1f} s" if outcome.took_s else ""
    word = formatting.coloured(WORDS[state].ljust(5), COLOURS[state])
    note = not_run(outcome)
    if state == "passed":
        if note:
            formatting.exact(f"{word} {head} ({note})")
        return
    formatting.exact(f"{word} {head.ljust(WIDTH - len(took))} {took}".rstrip())
    for line in (*lines_of(outcome), *filter(None, [note])):
        formatting.exact("\n".join(f"      {part}" for part in line.splitlines()))
    if state != "skipped":
        file = folder.shown(case.file)
        formatting.exact(
            f"      {file}:{case.position.line}    prime test {shlex.quote(file)} -k {shlex.quote(case.name)}"
        )


def _summary(outcomes: Sequence[Outcome], took_s: float) -> str:
    from agent.testing.outcome import State
    from agent.testing.outcome import count as count_states

    counts = count_states(outcomes)
    parts = [f"{counts[State.PASSED]} passed", f"{counts[State.FAILED]} failed"]
    parts += [count(counts[State.ERROR], "error")] if counts[State.ERROR] else []
    parts += [f"{counts[State.SKIPPED]} skipped"] if counts[State.SKIPPED] else []
    return f"{count(len(outcomes), 'test')}: {', '.join(parts)} in {took_s:.1f} s"
