"""The check of the `edition` key, which a job or a project file may have, and which has no effect."""

from __future__ import annotations

from typing import Final

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.yaml_document import shorten

KEY: Final = "edition"
ACCEPTED: Final = "2027"


def check_edition(reader: Reader) -> None:
    """Report any value but ACCEPTED."""
    text = reader.string(KEY, ACCEPTED, expected=ACCEPTED)
    if text == "none":
        hint = (
            "remove the key, start a script with #!/bin/sh if it should continue after a failed command, and see the "
            "changelog of 0.31.0 for the other differences"
        )
        reader.problem(KEY, "`none` is not supported, because all jobs follow the same rules", hint=hint)
    elif text != ACCEPTED:
        reader.problem(KEY, f"expected {ACCEPTED}, got {shorten(text)}", hint="remove the key, which has no effect")
