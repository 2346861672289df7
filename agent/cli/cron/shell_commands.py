"""Reads the shell command of a crontab entry: what cron passes to the shell, and whether a task can do the same."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from agent.cli.cron.errors import StaysInCron
from agent.jobspec.shell.parser import parse
from agent.jobspec.shell.syntax import Background, walk

WRAPPERS: Final = frozenset({
    *("env", "exec", "command", "time", "nice", "ionice", "chrt", "taskset", "stdbuf", "timeout", "xargs"),
    *("flock", "run-one", "chronic", "cronic", "systemd-cat", "xvfb-run"),
})  # fmt: skip
"""Programs that run another program, which is among their arguments."""
_OPTIONS_WITH_VALUE: Final = {
    "env": ("-u", "--unset", "-C", "--chdir"),
    "flock": ("-w", "--wait", "--timeout", "-E", "--conflict-exit-code"),
    "ionice": ("-c", "--class", "-n", "--classdata"),
    "nice": ("-n", "--adjustment"),
    "stdbuf": ("-i", "-o", "-e"),
    "systemd-cat": ("-t", "--identifier", "-p", "--priority"),
    "time": ("-f", "--format", "-o", "--output"),
    "timeout": ("-k", "--kill-after", "-s", "--signal"),
    "xargs": ("-a", "-d", "-I", "-L", "-n", "-P"),
    "xvfb-run": ("-e", "-n", "-s"),
}
_WRAPPERS_WITH_OPERAND: Final = frozenset({"timeout", "flock", "chrt", "taskset"})  # as in `timeout 60 PROGRAM`
_OTHER_USER: Final = frozenset({"sudo", "su", "doas", "runuser", "pkexec"})
_DETACHING: Final = frozenset(
    {"nohup", "screen", "tmux", "setsid", "disown", "daemon", "daemonize", "start-stop-daemon", "pm2", "autossh"}
)
_STOPPING_HOST: Final = frozenset({"reboot", "shutdown", "poweroff", "halt"})
_FINDING_PROCESSES: Final = frozenset({"pgrep", "pkill", "killall", "pidof", "ps"})
_MAILERS: Final = frozenset({"mail", "mailx", "s-nail", "mutt", "sendmail"})
_ASSIGNMENT: Final = re.compile(r"\w+=")
_PROGRAM: Final = re.compile(r"(?!-)[\w./~${}+-]+")
_COMMAND_OPTION: Final = re.compile(r"-[a-z]*c|--command")
_DEPTH_MAX: Final = 3  # of `sh -c` within `sh -c`


def unescaped(text: str) -> str:
    r"""Return the command that cron passes to the shell, in which `\%` and `\\` lose a backslash."""
    if "%" in re.sub(r"\\.", "", text):
        hint = r"write \% for a percent sign, or pipe the input into the command"
        raise StaysInCron("cron ends the command at the first %, and sends the rest to its standard input", hint)
    return re.sub(r"\\([%\\])", r"\1", text)


def check_command(command: str, shell: str) -> None:
    """Raise StaysInCron if a command would behave differently in a task. shell: the name of cron's shell."""
    if re.sub(r"\\.", "", command.rstrip()).endswith("\\"):  # a job's script is trimmed
        raise StaysInCron("it ends with a backslash, but cron does not join lines", "put the command on one line")
    if not simple_commands(command):
        raise StaysInCron("it has no command")
    for script, script_shell in _scripts(command, shell, _DEPTH_MAX):
        _check_programs(script)
        _check_background(script, script_shell)


def _check_background(script: str, shell: str) -> None:
    parsed = parse(script)
    operators = {redirection.operator for command in parsed.commands for redirection in command.redirections}
    if shell != "bash" and not operators.isdisjoint({"&>", "&>>"}):
        raise StaysInCron("sh reads &> as &, and runs the command in the background", "write > FILE 2>&1")
    if any(substitution.opener == ">(" for command in parsed.commands for substitution in command.substitutions):
        hint = "use a pipe, or redirect the output to a file"
        raise StaysInCron("bash does not wait for >(...), so prime could stop it before it has finished", hint)
    if any(isinstance(node, Background) for node in walk(parsed.body)):
        hint = "remove the &, or quote the URL or argument that contains it"
        raise StaysInCron("prime stops background processes when the command ends", hint)


def simple_commands(script: str) -> list[list[str]]:
    """Return the unquoted words of each command in a line, without assignments and redirections."""
    return [command.values for command in parse(script).commands if command.words]


def without_wrappers(words: Sequence[str]) -> Sequence[str]:
    """Return a simple command from its real program on, such as `./load.sh` for `nice -n 10 ./load.sh`."""
    while (wrapper := posixpath.basename(words[0])) in WRAPPERS:
        rest = words[1:]
        while rest and (rest[0].startswith("-") or _ASSIGNMENT.match(rest[0])):
            rest = rest[2:] if rest[0] in _OPTIONS_WITH_VALUE.get(wrapper, ()) else rest[1:]
        if wrapper in _WRAPPERS_WITH_OPERAND:
            rest = rest[1:]
        if not rest or not _PROGRAM.fullmatch(rest[0]):
            break
        words = rest
    return words


def _programs(words: list[str]) -> list[str]:
    """Return the names that may be programs in a simple command."""
    names = [posixpath.basename(word) for word in words]
    return names if names[0] in WRAPPERS or "-exec" in words else names[:1]


def _scripts(script: str, shell: str, depth: int) -> Iterator[tuple[str, str]]:
    """Yield a script and those quoted inside it, as in `bash -c '...'`, each with the name of its shell."""
    yield script, shell
    if depth == 0:
        return
    for words in simple_commands(script):
        shells = [name for name in _programs(words) if name in ("sh", "dash", "bash", "zsh", "flock")]
        for option, word in pairwise(["", *words]):
            if shells and _COMMAND_OPTION.fullmatch(option):
                yield from _scripts(word, shell if shells[-1] == "flock" else shells[-1], depth - 1)


def _check_programs(script: str) -> None:
    for words in simple_commands(script):
        for name in _programs(words):
            if name in _OTHER_USER:
                hint = "leave it in cron, or change it to run without other privileges"
                raise StaysInCron(f"it uses {name}, and prime cannot stop another user's processes", hint)
            if name in _DETACHING:
                hint = "run the program in the foreground, or make it a systemd service"
                raise StaysInCron(f"it uses {name}, and prime stops background processes when the command ends", hint)
            if name in _STOPPING_HOST:
                raise StaysInCron(f"{name} needs root, and would stop the agent during the run", "leave it in cron")
            if name in _FINDING_PROCESSES:  # cron's shell has the whole line in its arguments, and a task's has not
                hint = "to prevent overlapping runs, remove the test and give the job `overlap: skip`"
                raise StaysInCron(f"{name} would find the agent's processes, and no longer cron's shell", hint)
            if name == "crontab":
                raise StaysInCron("it reads or edits the crontab, which no longer controls a job", "leave it in cron")
            if name in _MAILERS:
                hint = "remove it, and import with --notify mail://ADDRESS to hear of failures"
                raise StaysInCron(f"{name} may deliver in the background, where prime would stop it", hint)
