"""Which files of a repository may be sent with its jobs. Every viewer can read those."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Final

from pathspec import GitIgnoreSpec

from agent.project.airflow.settings import is_secret
from agent.project.airflow.setups import compose
from agent.project.airflow.setups.repository import FILES_MAX, Unreadable, is_below, joined
from agent.project.airflow.setups.setup import Setup, targets_in
from agent.project.capture_marks import is_capture
from agent.project.passwords import DATA, find_passwords, has_password_in_url
from agent.project.sent_files import IGNORE_FILE, LEFTOVER, NEVER_SENT

CODE: Final = (".py", ".sql", ".sh")
_OF_THE_SETUP: Final = re.compile(rf"(?i){compose.NAME}|airflow[\w-]*\.(cfg|db)|.*webserver_config\.py|pip\.conf")
_PRIVATE: Final = re.compile(
    r"(?i)(^|/)(\.?(secrets?|credentials|keys)[./]|\.env\b|\.(aws|ssh)/|\.(netrc|pgpass)$|airflow_settings\.)"
    r"|\.(p8|p12|env|tfvars|tfstate(\.backup)?)$|password[^/]*\.(txt|generated)$"
    r"|(?<![a-z])(variables|vars|connections|conns)(?![a-z])[^/]*\.json$"
)
_HAS_SECRET: Final = re.compile(r"""PRIVATE KEY-----|conn_type["']?\s*:|AIRFLOW_CONN_\w+=""")
_READ_VARIABLE: Final = re.compile(r"""Variable\.get\(\s*(?:key=)?["']([^"']+)|\bvar\.(?:value|json)\.(\w+)""")


def has_private_name(path: str) -> bool:
    """Return whether a path is one at which projects keep passwords. That of a folder ends with a slash."""
    return _PRIVATE.search(path) is not None


class Sent:
    """The files that an apply would find below the paths of a repository, and those that it must leave out."""

    def __init__(self, setup: Setup) -> None:
        self._setup = setup
        self._repository = setup.repository
        self._rules: dict[str, GitIgnoreSpec] = {}
        self._found: dict[str, list[str]] = {}
        variables = (*setup.env.items(), *setup.replaced_env.items())
        self._with_secrets = {one.file for name, one in variables if is_secret(name, one.text)}
        self._environments: set[str] = set()
        self.private: set[str] = set()
        self.ignored: set[str] = set()
        """Files that the project's Airflow did not get either."""

    def below(self, path: str) -> list[str]:
        """Return the files that are sent for a file or folder."""
        if path not in self._found:
            files = [file for file in islice(self._walk(path), FILES_MAX) if not self.is_listed(file, IGNORE_FILE)]
            self._found[path] = files
            self.private.update(filter(self._is_private, files))
        return [file for file in self._found[path] if file not in self.private and file not in self.ignored]

    def leave_out_passwords(self, files: Iterable[str], is_needed: Callable[[str], bool]) -> None:
        """Count the files as private for which an apply would be refused, unless tasks seem to need them."""
        for file in files:
            if find_passwords(file, self._repository.searched(file).encode()) and not is_needed(file):
                self.private.add(file)

    def is_for_services(self, file: str) -> bool:
        """Return whether a file sets up Airflow or its containers, or is a capture. No task may get such a file."""
        if file in self._setup.compose_parts or any(map(self._is_of_setup, (file, *self._targets(file)))):
            return True
        return not file.endswith(DATA) and is_capture(self._repository.searched(file).encode())

    def size(self, path: str) -> int:
        """Return the bytes that are sent for a file or folder."""
        return sum((self._repository.root / file).stat().st_size for file in self.below(path))

    def _walk(self, path: str) -> Iterator[str]:
        root = self._repository.root
        if NEVER_SENT.intersection(path.split("/")):
            return
        if (root / path).is_file() and not LEFTOVER.fullmatch(posixpath.basename(path)):
            yield path
        for folder, folders, names in os.walk(root / path):
            place = Path(folder).relative_to(root).as_posix()
            folders[:] = sorted({*folders} - NEVER_SENT)
            if "pyvenv.cfg" in names or place.endswith("node_modules"):
                self._environments.add(place)
                folders.clear()
                continue
            kept = (name for name in sorted({*names} - NEVER_SENT) if not LEFTOVER.fullmatch(name))
            yield from (joined(place, name) for name in kept if Path(folder, name).is_file())

    @cached_property
    def tracked(self) -> set[str]:
        """The files that Git tracks; none unless a DAG file is among them."""
        files = set((self._repository.git("ls-files", "-z", "--recurse-submodules") or "").split("\0")) - {""}
        return files if any(is_below(file, self._setup.dags) for file in files) else set()

    def git_ignores(self, file: str) -> bool:
        """Return whether a file is ignored and not tracked. It needs no Git."""
        return file not in self.tracked and self.is_listed(file, ".gitignore")

    def is_listed(self, file: str, name: str) -> bool:
        """Return whether a file such as `.gitignore` lists a file. The nearest one with a match decides."""
        for folder in map(str, PurePosixPath(file).parents):
            if (
                listed := self._patterns(joined(folder, name)).check_file(posixpath.relpath(file, folder)).include
            ) is not None:
                return listed
        return False

    def _patterns(self, file: str) -> GitIgnoreSpec:
        if file not in self._rules:
            text = self._repository.text(file)
            if file.endswith(".dockerignore"):  # its patterns start at its folder
                text = re.sub(r"(?m)^(!?+)(?:\.?/)?(?=[^#\s])", r"\1/", text)
            try:
                self._rules[file] = GitIgnoreSpec.from_lines(text.splitlines())
            except ValueError, re.error:
                self._rules[file] = GitIgnoreSpec([])
                self._setup.note(f"{file} has an invalid pattern, so it excludes no files from the upload")
        return self._rules[file]

    def _is_private(self, file: str) -> bool:
        name = posixpath.basename(file)
        paths = [file, *self._targets(file)]
        if file in self._with_secrets or self.is_for_services(file):
            return True
        if file.endswith((*CODE, ".md")) or name.startswith(".git"):
            return False
        if any(map(has_private_name, paths)):
            return True
        text = "" if file.endswith(DATA) else self._repository.searched(file)
        if _HAS_SECRET.search(text) or has_password_in_url(text):
            return True
        return name.endswith(".json") and self._has_variables(name, text)

    def _targets(self, file: str) -> Iterator[str]:
        return targets_in(file, (*self._setup.copies, *self._setup.volumes))

    def _is_of_setup(self, path: str) -> bool:
        """Return whether a path of the repository or of a container has the settings of Airflow or its tools."""
        config = (self._setup.replaced_env or self._setup.env).get("AIRFLOW_CONFIG")
        if config is not None and path == config.text:
            return True
        return _OF_THE_SETUP.fullmatch(posixpath.basename(path)) is not None

    def _has_variables(self, name: str, text: str) -> bool:
        """Return whether a file looks like an export: it has most of the code's Variables, and is not named there."""
        code, keys = self._variables
        return 2 * sum(f'"{key}":' in text for key in keys) > len(keys) and name not in code

    @cached_property
    def _variables(self) -> tuple[str, set[str]]:
        code = "\n".join(self._repository.searched(file) for file in self._repository.files if file.endswith(".py"))
        return code, set(map("".join, _READ_VARIABLE.findall(code)))

    def ignore_files(self, sources: Iterable[str]) -> dict[str, str]:
        """Return the new `.primeignore` files with which these paths send only what they may. Raises Unreadable."""
        sources = list(sources)
        texts = dict[str, str]()
        in_use = {str(one) for path in sources for file in self.below(path) for one in PurePosixPath(file).parents}
        paths = self.private | self._environments
        for file in self.ignored:
            folders = (one for one in map(str, reversed(PurePosixPath(file).parents)) if one not in in_use)
            paths.add(next(folders, file))
        for path in sorted(path for path in paths if any(is_below(path, source) for source in sources)):
            files = (joined(str(folder), IGNORE_FILE) for folder in reversed(PurePosixPath(path).parents))
            if not (file := next((one for one in files if not self._repository.has(one)), "")):
                raise Unreadable(f"{path} must not be uploaded with the jobs; list it in {IGNORE_FILE}")
            pattern = re.sub(r"[*?\[\\]", r"\\\g<0>", posixpath.relpath(path, joined(file, "..")))
            texts.setdefault(file, "# Never uploaded, because viewers can read a job's files.\n")
            texts[file] += f"/{pattern}\n"
        return texts
