"""Finds `${NAME}` and other shell syntax in values that no shell reads. Other tools expand it, and prime does not."""

from __future__ import annotations

import re
from collections.abc import Container, Mapping
from typing import Final

from agent.jobspec.errors import Code, Severity
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.project_files import OPTIMUS_FILE
from agent.jobspec.yaml_document import NULL_WORDS

_NOT_EXPANDED: Final = "prime does not expand ${...} here"
IN_PROJECT: Final = "set a value for each environment in environments.yaml"
IN_JOB: Final = "read a variable with {{ .proj.NAME }}, or a secret with {{ .secret.NAME }}"
_REFERENCE: Final = re.compile(r"\$\{[A-Za-z_]\w*(:?[-?=+][^{}]*)?\}")
TEMPLATE_VARIABLES: Final = frozenset(
    {"DSTART", "DEND", "START_DATE", "END_DATE", "SCHEDULE_DATE", "SCHEDULE_TIME", "EXECUTION_TIME"}
)
_WELL_KNOWN: Final = TEMPLATE_VARIABLES | {
    *("HOME", "USER", "LOGNAME", "PATH", "PWD", "TMPDIR", "HOSTNAME", "PYTHONPATH", "LD_LIBRARY_PATH", "RANDOM"),
    *("JOB_DIR", "WORKSPACE", "SCHEDULED_AT", "PROJECT", "NAMESPACE", "JOB_NAME"),
    *("PRIME_PROJECT", "PRIME_NAMESPACE", "PRIME_JOB", "PRIME_RUN_ID", "PRIME_ATTEMPT", "PRIME_PARTITION"),
}
_BARE_REFERENCE: Final = re.compile(r"(?<![\\$])\$([A-Za-z_]\w*)")
_SUBSTITUTION: Final = re.compile(r"(?<![\\$])\$\([ (]*[a-z/.][^()]*[()]")  # not the $(CC) of make or sqlcmd


def shell_syntax(value: str, defined: Container[str]) -> str:
    """Return `$NAME`, `$(...)` or `~/` if a shell would expand that in a value, or else "".

    A password can contain `$`, so NAME must be a well-known variable, or one of those that are `defined` nearby.
    """
    for name in _BARE_REFERENCE.findall(value):
        if name in defined or name in _WELL_KNOWN:
            return f"${name}"
    if _SUBSTITUTION.search(value):
        return "$(...)"
    return "~/" if value.startswith("~/") else ""


def unexpanded(value: str, advice: str) -> str:
    """Return the warning about a value, "" if it needs none. It quotes nothing, as the value may be a secret."""
    return f"{_NOT_EXPANDED}, so it is used literally; {advice}" if _REFERENCE.search(value) else ""


def warn_of_unexpanded(reader: Reader, values: Mapping[str, str], advice: str = IN_PROJECT) -> None:
    """Report the values of a mapping, by their keys. Optimus' file only gets warnings, as an image may expand them."""
    severity = Severity.WARNING if reader.position().file == OPTIMUS_FILE else Severity.ERROR
    for key, value in values.items():
        if message := unexpanded(value, advice):
            reader.problem(key, message, severity, Code.NOT_EXPANDED)


def plain_values(reader: Reader, key: str) -> dict[str, str]:
    """Return a mapping of texts as `Reader.string_map` does, and add the warnings about them."""
    values = reader.string_map(key, empty=NULL_WORDS if reader.position().file == OPTIMUS_FILE else ())
    if any(map(_REFERENCE.search, values.values())):
        warn_of_unexpanded(reader.child(key), values)
    return values
