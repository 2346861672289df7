"""What users, engines and servers write reaches no terminal as commands; a pipe gets logs and files as they are."""

from __future__ import annotations

import io
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import redirect_stdout
from pathlib import Path

import click
import pytest

from agent.cli.main import cli
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import Guarded, plain
from tests.cli.poison import COLOUR, EVIL, UNSAFE, relay
from tests.cli.project import Prime, shell_job
from tests.cli.terminal import SHOP, on_terminal, prime
from tests.e2e.agents import AgentProcess

pytestmark = [pytest.mark.system, pytest.mark.no_cover]  # measured, each process takes twice as long to start

LOUD = r'printf "\033]0;title\007\033[31mred\033[0m\nfirst\rover\342\200\256\n"'
LOUD_BYTES = b"\x1b]0;title\x07\x1b[31mred\x1b[0m\nfirst\rover\xe2\x80\xae\n"
LOUD_SHOWN = "\\u001b]0;title\\u0007\x1b[31mred\x1b[0m\nfirst\\rover\\u202e\n"


QUERY = b"select 1 -- \x1b]0;t\x07 \xe2\x80\xae\n"
AT = "2022-07-05T02:10:10Z"


class Terminal(io.StringIO):
    """A stream that is a terminal."""

    encoding = "utf-8"
    errors = "strict"

    def isatty(self) -> bool:
        return True


def shown(*pieces: str) -> str:
    """What a terminal gets of texts that are written one after another."""
    terminal = Terminal()
    stream = Guarded(terminal)
    for piece in pieces:
        stream.write(piece)
    return terminal.getvalue()


# -- what is safe ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "safe"),
    [
        ("letters äß 漢 🎉\ttab\nline\r\n", "letters äß 漢 🎉\ttab\nline\r\n"),
        ("\x1b]0;title\x07", "\\u001b]0;title\\u0007"),
        ("\x1b]52;c;Zm9v\x1b\\", "\\u001b]52;c;Zm9v\\u001b\\"),  # writes to the clipboard
        ("\x1b[2A\x1b[2K", "\\u001b[2A\\u001b[2K"),
        ("\x1b[>4;1m", "\\u001b[>4;1m"),  # looks like a colour, and changes what keys send
        ("over\rwritten", "over\\rwritten"),
        ("\x9b2J\x7f\u202e\u2066\u2028", "\\u009b2J\\u007f\\u202e\\u2066\\u2028"),
    ],
)
def test_what_a_terminal_acts_on_is_shown_as_in_json(text: str, safe: str) -> None:
    assert shown(text) == safe
    assert plain(text) == safe
    assert plain(safe) == safe


def test_a_colour_reaches_a_terminal_and_ends_with_its_line() -> None:
    assert shown("\x1b[1;31mred", " still\nnot\n") == "\x1b[1;31mred still\x1b[0m\nnot\n"
    assert shown("\x1b[38;5;8mgrey\x1b[0m\n") == "\x1b[38;5;8mgrey\x1b[0m\n"
    assert plain("\x1b[31m") == "\\u001b[31m"  # in a table it would have a width


def test_bytes_reach_a_terminal_as_text_wherever_they_are_cut() -> None:
    for size in (1, 3, 100):
        terminal = Terminal()
        out = Guarded(terminal).buffer
        for start in range(0, len(LOUD_BYTES), size):
            out.write(LOUD_BYTES[start : start + size])
        out.flush()
        assert terminal.getvalue() == LOUD_SHOWN


def test_json_has_the_same_value_in_a_pipe_and_on_a_terminal(tmp_path: Path) -> None:
    for text in (EVIL, "\u2028 and \x85"):
        terminal = Terminal()
        with redirect_stdout(Guarded(terminal)):
            formatting.show_json(text)
        assert json.loads(terminal.getvalue()) == text
        assert not UNSAFE.search(terminal.getvalue())


def test_files_of_a_folder_steer_no_terminal(tmp_path: Path) -> None:
    shop = shutil.copytree(SHOP, tmp_path / "shop")
    (shop / "jobs/ops/\x1b]0;t\x07").mkdir()
    (shop / "jobs/ops/\x1b]0;t\x07/job.yaml").write_text('name: "a\\e[2J"\nversion: "\\u202e"\nowner: \x07')
    (shop / "jobs/ops/\udcff").mkdir()  # as Python names what is no UTF-8 on the disk
    (shop / "jobs/ops/\udcff/job.yaml").write_text("name: [")
    (shop / "jobs/sales/daily/assets/query.sql").write_bytes(QUERY)
    for words in ("job validate", "job validate -o json", "job next \x1b[2J", f"job compile sales.daily --at {AT}"):
        out = on_terminal(*words.split(), folder=shop)
        assert not UNSAFE.search(COLOUR.sub("", out)), out
        assert "\\u001b" in out or "\\x1b" in out  # the second is Python's, of a name that it quotes
    assert QUERY.decode() in prime("job", "compile", "sales.daily", "--at", AT, folder=shop).out


# -- output that cannot be written -------------------------------------------------------------------------------------


def run(command: str) -> subprocess.CompletedProcess[str]:
    """A line for the shell, in which `prime` is this one."""
    line = f'prime() {{ "{sys.executable}" -m agent.cli.main "$@"; }}; {command}'
    return subprocess.run(["bash", "-c", line], capture_output=True, text=True, check=False, cwd=SHOP)


@pytest.mark.parametrize(
    ("command", "code", "words"),
    [
        ("prime version > /dev/full", 74, "error: cannot write the output: No space left on device"),
        ("prime --help > /dev/full", 74, "error: cannot write the output"),
        ("prime job validate -o json > /dev/full", 74, "error: cannot write the output"),
        ("prime rnu > /dev/full 2>&1", 74, ""),
        ("prime version >&-", 0, ""),
    ],
)
def test_output_that_cannot_be_written_is_no_failed_run(command: str, code: int, words: str) -> None:
    done = run(command)
    assert (done.returncode, done.stderr[: len(words)], "Traceback" in done.stderr) == (code, words, False)


@pytest.mark.parametrize("words", [["--help"], ["job", "validate"]])
def test_a_pipe_that_is_closed_ends_a_command_as_sigpipe_does(words: list[str]) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "agent.cli.main", *words]
    done = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, check=False, cwd=SHOP)
    os.close(writer)
    assert (done.returncode, done.stderr) == (141, b"")


HEARING = """
import signal
from agent.cli.main import main
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell has what it starts in the background ignore it
main()
"""


def test_whoever_interrupts_a_command_finds_that_it_was_interrupted() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:  # takes a question, and never gives an answer
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        command = [sys.executable, "-c", HEARING, "--host", url, "run", "list"]
        asking = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
        with silent.accept()[0]:
            asking.send_signal(signal.SIGINT)
            _out, err = asking.communicate()
    assert (asking.returncode, err.strip()) == (130, "")


INTERRUPTING = """
import http.client
from agent.cli.main import main

def interrupted(self, *args, **kwargs):
    raise KeyboardInterrupt

http.client.HTTPResponse.__init__ = interrupted
main()
"""


def test_an_interrupt_during_a_constructor_prints_no_traceback_from_its_finalizer() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        command = [sys.executable, "-c", INTERRUPTING, "--host", url, "run", "list"]
        done = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False)
    assert (done.returncode, done.stderr.strip()) == (130, "")


# -- every command -----------------------------------------------------------------------------------------------------

# Commands that show texts of others. Ids are put in for {run} and the like.
SHOWING = """
job list
job show greet
job graph
job graph -o mermaid
job graph -o dot
job run greet --wait
job run greet --follow
job plan
job apply
job deployments
job rollback --dry-run
files list
files get nobody
files put optimus.yaml
files rm nobody
job disable greet --reason why
job show greet --ticks
job ticks greet
job code greet
job state greet
job enable greet
job rename nobody somebody
job delete nobody
job delete loud
project list
project show
project apply
plugin apply
plugin list
secret list
secret delete nobody
run list
run list --project nobody
run show {run}
run show {pipeline}
run logs {run}
run logs {run} --instance shell
run logs {run} --follow
run logs {run} --timestamps
run logs {pipeline}
run assets {run}
run outputs {run}
run artifacts {run}
run download {run}
run diff {run} {other}
run explain {run}
run wait {run}
run cancel {run}
run retry {run}
run mark {run} success
run note {run} seen
run approve {run}
run reject {run}
approval list
run clear {run}
run retry {other} --all
run import greet --at 2026-03-01 --state failed
replay create greet 2026-03-01 --dry-run
replay create greet 2026-03-01 --wait
repair --dry-run
backfill greet --from 2026-03-01 --to 2026-03-09 --dry-run
replay list
replay show {replay}
replay wait {replay}
replay cancel {replay}
replay resume {replay}
schedule list
event list
event retry 12345678
days
problems
problems dismiss nobody --reason why
table list
table show noise
pool set nobody 1
pool list
pool reset nobody
partition add nobody acme
partition list
partition remove nobody acme --forget
cluster status
cluster move-keep shop/nobody nobody
cluster limits
cluster limits runs_max=0
cluster clock
cluster clock --accept
cluster report
cluster leases
cluster leases --ttl 0
cluster drain nobody
cluster declare-lost nobody --assume-stopped
cluster leave nobody
cluster transfer nobody
cluster resume
access show
access export
access apply optimus.yaml
access delete --dry-run
token list
token new x --role viewer --expires 1h
token delete nobody
login --issuer nobody
logout
session list
session delete nobody
audit list
"""
# What these say of a success has no text of others.
BRIEF = {"project apply", "run clear", "run retry", "run import", "run outputs", "event list", "token list"}
BRIEF |= {"access delete", "cluster clock", "cluster report", "login --issuer", "logout", "session list"}
BRIEF |= {"approval list", "run approve", "run reject"}  # tests/e2e/test_approval.py gives them a question
BRIEF |= {"cluster limits", "cluster leases", "run note", "pool set", "pool reset", "problems", "repair --dry-run"}
BRIEF |= {"partition add", "partition list", "partition remove", "job rollback", "files list"}
# Of these there is a test below, or they show nothing of others but names of files.
OFFLINE = {"job validate", "job compile", "job exec", "job next", "config show", "config check", "config sample", "dev"}
OFFLINE |= {"agent start", "agent ready", "wal inspect", "wal verify", "completion", "version", "token bootstrap"}
OFFLINE |= {f"cluster {one}" for one in ("init", "recover", "key list", "key new", "key rotate")}
OFFLINE |= {f"cluster snapshot {one}" for one in ("save", "inspect", "restore")}
OFFLINE |= {
    "help",
    "job install",
    "plugin add",
    "secret set",
    "secret import",
    "test",
    "init",
    "install",
    "cron import",
    "capture",
    "schema",
    "open",
    "mcp",
    *(f"context {one}" for one in ("list", "use", "add", "remove")),
}


def leaves(command: click.Command, context: click.Context, words: tuple[str, ...] = ()) -> Iterator[str]:
    """All commands below one, each with its words."""
    if not isinstance(command, click.Group):
        yield " ".join(words)
        return
    for name in command.list_commands(context):
        found = command.get_command(context, name)
        assert found is not None
        yield from leaves(found, context, (*words, name))


def test_no_command_is_left_out() -> None:
    commands = set(leaves(cli, click.Context(cli)))
    lines = SHOWING.split("\n")
    assert {one for one in commands if not any(f"{line} ".startswith(f"{one} ") for line in lines)} == OFFLINE


@pytest.fixture
def loud(applied: Prime, folder: Path) -> dict[str, str]:
    """Ids of what was run of a job whose output is made for terminals."""
    shell_job(folder, "loud", f"{LOUD}; echo x > noise.txt", "writes: [noise]\nartifacts: [noise.txt]\n")
    assert applied("job", "apply").code == 0
    runs = [applied("job", "run", "loud", "--wait", "-o", "json").json()["run"]["id"] for _ in range(2)]
    pipeline = applied("job", "run", "loud", "--pipeline", "--wait", "-o", "json").json()["pipeline"]["id"]
    replay = applied("replay", "create", "greet", "2026-03-02", "--wait", "-o", "json").json()["replay"]["id"]
    return {"run": runs[0], "other": runs[1], "pipeline": pipeline, "replay": replay}


def test_no_command_lets_a_text_steer_the_terminal(loud: dict[str, str], agent: AgentProcess, folder: Path) -> None:
    ask = ["--host", agent.url, "run", "logs", loud["run"], "--instance", "shell"]
    assert prime(*ask).out == LOUD_BYTES.decode()
    assert on_terminal(*ask) == LOUD_SHOWN.replace("first\\r", "")  # a log shows a redrawn line's final state
    steered, silent = [], []
    with relay(agent.url) as url:
        for line in SHOWING.strip().split("\n"):
            out = on_terminal("--host", url, *line.format(**loud).split(), folder=folder)
            out = out.replace("\r\x1b[K", "")  # a progress bar erases its own line
            steered += [(line, out)] if UNSAFE.search(COLOUR.sub("", out)) else []
            silent += [] if "u202e" in out else [line]
    assert steered == []
    assert [one for one in silent if " ".join(one.split()[:2]) not in BRIEF] == []
    for run_id in loud["run"], loud["other"]:  # they were run again
        prime("--host", agent.url, "run", "wait", run_id)
