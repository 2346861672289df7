"""Finds the ways in which a crontab line's exit code misreports its work. cron never looked at exit codes."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from agent.cli.cron.errors import TooComplex
from agent.cli.cron.shell_commands import simple_commands, without_wrappers
from agent.cli.cron.shell_outcomes import INCIDENTAL, TESTS, State, Status, outcomes
from agent.util.text import printable

_GUIDE: Final = "see docs/from-cron.md#make-failures-visible"
_FAILS_WITH_PIPEFAIL: Final = frozenset({"head", "grep"})  # by closing the pipe early, or by finding nothing
_CURL_FAILS: Final = re.compile(r"-[A-Za-z]*[fK].*|--fail(?:-with-body)?|--config")


def hidden_failures(command: str) -> Iterator[str]:
    """Yield a warning for each way in which a command hides a failure from prime."""
    commands = [without_wrappers(words) for words in simple_commands(command)]
    programs = [posixpath.basename(words[0]) for words in commands]
    try:
        hidden = _hidden_programs(outcomes(command))
        despite_pipefail = _hidden_programs(outcomes(command, pipefail=True))
    except TooComplex:
        yield f"prime cannot tell whether the line exits with an error when its work fails; {_GUIDE}"
        return
    if hidden and not despite_pipefail and _FAILS_WITH_PIPEFAIL.isdisjoint(programs):
        yield (
            f"prime cannot see {min(hidden)} fail, because a pipe returns only its last exit code; "
            "in prime.yaml, start the job with `#!/bin/bash`, and add `set -o pipefail` on the next line"
        )
    elif hidden:
        program = min(despite_pipefail or hidden)
        yield f"prime cannot see {program} fail, because the line can still exit with 0; {_GUIDE}"
    work = [words for words, program in zip(commands, programs, strict=True) if program not in INCIDENTAL | TESTS]
    if work and _ignores_http_errors(work[0]):
        yield "curl exits with 0 after an HTTP error, so prime cannot see the request fail; add --fail in prime.yaml"


def fails_when_skipped(command: str) -> bool:
    """Return whether a command exits with an error when a test skips its work, as `[ -f new.csv ] && ./load` does."""
    try:
        return any(end.status is Status.SKIPPED and not end.has_worked for end in outcomes(command))
    except TooComplex:  # hidden_failures reports it
        return False


def _hidden_programs(ends: Iterable[State]) -> set[str]:
    """Return the programs that can fail in a line that succeeds. Arguments are left out: they may be passwords."""
    hidden = [without_wrappers(end.failed) for end in ends if end.failed and end.is_success]
    return {printable(posixpath.basename(words[0])) for words in hidden}


def _ignores_http_errors(words: Sequence[str]) -> bool:
    """Return whether a simple command runs curl without --fail, or a config file that might set it."""
    return posixpath.basename(words[0]) == "curl" and not any(map(_CURL_FAILS.fullmatch, words))
