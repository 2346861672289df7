"""dbt's parse of a project, kept in the host's cache between attempts.

dbt can update a saved parse, but it misses some changes, such as a variable that `generate_alias_name` reads. An
attempt therefore gets one only for equal inputs. No parse is kept that contains a secret of the config, or whose
templates have read the time or the id of the invocation.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shlex
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

from prime._contract import CACHE

from ..reporting import job_folder, warn

KEPT_BYTES_MAX: Final = 256 * 1024 * 1024  # P12: of all parses in a cache
_READ: Final = re.compile(rb"""env_var\s*\([\s\\'"]+(\w+)""")
_VOLATILE: Final = frozenset({"run_started_at", "invocation_id", "invocation_args_dict", "modules", "thread_id"})


class KeptParse:
    """The place of one parse. scratch: the attempt's own folder, with `in/` and `target/`."""

    def __init__(self, scratch: Path, files: Iterable[Path], arguments: Sequence[str]) -> None:
        self._scratch = scratch
        self._own = scratch / "target" / "partial_parse.msgpack"
        self._variables = {"PROJECT", "NAMESPACE", "DIR", *(name for name in os.environ if name.startswith("DBT_"))}
        self._is_reusable = self._is_parsing = False
        key = hashlib.sha256()
        for path in sorted(filter(Path.is_file, files)):
            data = path.read_bytes()
            key.update(bytes(path.relative_to(scratch)) + hashlib.sha256(data).digest())
            self._variables.update(name.decode() for name in _READ.findall(data))
        values = {name: os.environ.get(name) for name in sorted(self._variables)}
        artifacts = str(self._own.parent), str(scratch / "logs")  # the defaults, which differ for each attempt
        values = {name: value for name, value in values.items() if value not in artifacts}
        key.update(json.dumps([sys.prefix, arguments, values]).encode())
        self._kept = Path(os.environ[CACHE], "dbt-parses", key.hexdigest())

    def restore(self) -> None:
        """Give dbt the kept parse. If there is none, watch whether its templates read the time."""
        import msgpack

        try:
            scratch, manifest = msgpack.unpackb(self._kept.read_bytes())
            manifest = msgpack.unpackb(manifest, strict_map_key=False)
            os.utime(self._kept)
        except (OSError, ValueError):  # it is missing, or incomplete after a crash
            self._watch()
            return
        for node in manifest["nodes"].values():
            if node.get("root_path"):  # where a seed is read
                node["root_path"] = node["root_path"].replace(scratch, str(self._scratch), 1)
        self._own.parent.mkdir(exist_ok=True)
        self._own.write_bytes(msgpack.packb(manifest))

    def _watch(self) -> None:
        from jinja2.runtime import Context

        original = Context.resolve_or_missing

        def resolve_or_missing(context: Any, name: str) -> Any:
            if name in _VOLATILE and self._is_parsing:
                self._is_reusable = False
            return original(context, name)

        setattr(Context, "resolve_or_missing", resolve_or_missing)  # noqa: B010  mypy refuses the assignment
        self._is_reusable = self._is_parsing = True

    def parsed(self, manifest: Any, flags: Any) -> None:
        """Keep the parse that dbt has just made, if the next attempt would make the same."""
        import msgpack

        was_parsing, self._is_parsing = self._is_parsing, False
        if not (was_parsing and self._is_reusable and self._own.is_file()):
            return
        folders = (Path(folder).resolve() for folder in (flags.PROJECT_DIR, flags.PROFILES_DIR))
        if {*manifest.env_vars} - self._variables or not all(one.is_relative_to(self._scratch) for one in folders):
            return
        data = self._own.read_bytes()
        secrets = _secrets()
        if secrets.keys() & {"ARGS", *manifest.env_vars} or any(os.fsencode(one) in data for one in secrets.values()):
            return
        try:
            _keep(self._kept, msgpack.packb([str(self._scratch), data]))
        except OSError as error:
            warn(f"warning: cannot cache dbt's parse result for the next run: {error}")


def _secrets() -> dict[str, str]:
    """Return the variables that have a secret."""
    file = job_folder("in") / ".secret"
    names = {word.partition("=")[0] for word in shlex.split(file.read_text("utf-8"))} if file.exists() else set()
    names.update(name for name in os.environ if name.startswith("DBT_ENV_SECRET"))
    return {name: value for name in names if (value := os.environ.get(name))}


def _keep(path: Path, data: bytes) -> None:
    """Store a parse, and remove those beyond the limit that were not used for the longest time. Raises OSError."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    (partial := path.with_suffix(f".{os.getpid()}")).write_bytes(data)
    partial.replace(path)
    room = KEPT_BYTES_MAX
    for status, file in sorted(((one.stat(), one) for one in path.parent.iterdir()), key=lambda one: -one[0].st_mtime):
        if (room := room - status.st_size) < 0:
            file.unlink(missing_ok=True)
