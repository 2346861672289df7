"""Finds the ways in which a crontab line succeeds although its work failed. cron never looked at exit codes."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import Final

from agent.cli.cron.shell_commands import simple_commands
from agent.jobspec.checks.mistakes.shell_parts import shell_code

_DUPLICATION: Final = re.compile(r"[<>]&|&>")  # in which & does not end a command
_ENDS_WITH_SUCCESS: Final = re.compile(r"(?:\|\||;)\s*(?:true|:|exit 0|(?:echo|printf|logger|date)(?:\s[^;&|]*)?)\s*$")
_PIPES_TO_FILTER: Final = re.compile(
    r"(?<!\|)\|&?\s*(?:[\w./-]*/)?(?P<filter>tee|logger|systemd-cat|ts|gzip|pigz|bzip2|xz|zstd)(?![\w./-])"
)
_STOPS_ON_ERROR: Final = re.compile(r"\bset -[a-z]*e")
_CURL_FAILS: Final = re.compile(r"-[A-Za-z]*[fK].*|--fail(?:-with-body)?|--config")


def hidden_failures(command: str) -> Iterator[str]:
    """Yield a warning for each way in which a command hides a failure from prime."""
    code = _DUPLICATION.sub(">", shell_code(command, keep_text=False))
    if _ENDS_WITH_SUCCESS.search(code) and not _STOPS_ON_ERROR.search(code):
        yield (
            "the line ends with a command that succeeds, so prime cannot see an earlier one fail; "
            "see docs/from-cron.md#make-failures-visible"
        )
    if (pipe := _PIPES_TO_FILTER.search(code)) and "pipefail" not in code:
        yield (
            f"prime cannot see a failure before `| {pipe['filter']}`; "
            "in prime.yaml, start the job with `#!/bin/bash`, and add `set -o pipefail` on the next line"
        )
    commands = simple_commands(command)
    if len(commands) == 1 and _ignores_http_errors(commands[0]):
        yield "curl exits with 0 after an HTTP error, so prime cannot see the request fail; add --fail in prime.yaml"


def _ignores_http_errors(words: list[str]) -> bool:
    """Return whether a simple command runs curl without --fail, or a config file that might set it."""
    return posixpath.basename(words[0]) == "curl" and not any(map(_CURL_FAILS.fullmatch, words))
