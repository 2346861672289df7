"""The table of mounts that shows tasks the files of a project where its Airflow had them."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import Final

from agent.jobspec.files.airflow import outermost
from agent.jobspec.files.kept_folders import FOLDERS_MAX
from agent.jobspec.limits import ARCHIVE_BYTES_MAX
from agent.project.airflow.setups import managed
from agent.project.airflow.setups.code import read_code
from agent.project.airflow.setups.repository import is_below, joined
from agent.project.airflow.setups.sent import CODE, Sent
from agent.project.airflow.setups.setup import COMPOSER_HOME, OFFICIAL_HOME, Mount, Setup, targets_in
from agent.util.mount_paths import target_problem
from prime._dag_contract import source_of

ENTRIES_MAX: Final = 60  # of a project's top folder that are mounted one by one
_OF_AIRFLOW: Final = ("dags", "plugins", "logs", "config")  # the folders that are never kept


class Layout:
    """The keys of `airflow` that place files. Raises nothing.

    Attributes:
        dags, plugins: as tasks see them.
        mounts: the source of each target.
        missing: the same for the files that the repository lacks.
        seeds: the kept folders whose files are sent.
        has_image: the set-up says where the DAG files are. Otherwise the home has all tracked files.
    """

    def __init__(self, setup: Setup, sent: Sent) -> None:
        self._setup = setup
        self._sent = sent
        self._root = setup.repository.root
        self.dags = self._folder("dags")
        self.plugins = self._folder("plugins")
        self.has_image = True
        self.mounts: dict[str, str] = {}
        self.keep: list[str] = []
        self.missing: dict[str, str] = {}
        self._given = self._of_setup()
        table = self._table()
        sources = (one.source for one in table if one.source and one.target != self._logs)
        files = sorted({file for source in sources for file in sent.below(source)})
        first = [file for file in files if file.endswith(".py") and self._is_loaded(file, table)]
        self.code = read_code(setup.repository, first, files)
        sent.leave_out_passwords(files, lambda file: self._is_needed(file, table))
        for one in table:
            self._add(one)
        self.keep = list(outermost(self.keep))
        self.seeds = [path for path in self.keep if self._is_seed(path)]

    @property
    def _logs(self) -> str:
        return f"{self._setup.home}/logs"

    def _folder(self, name: str) -> str:
        own = self._setup.env.get(f"AIRFLOW__CORE__{name.upper()}_FOLDER")
        is_in_image = self._setup.copies or self._setup.volumes or self._setup.capture is not None
        return self._setup.in_image(own.text) if own and own.full and is_in_image else f"{self._setup.home}/{name}"

    def targets_of(self, path: str) -> Iterator[str]:
        """Yield where the set-up shows a path of the repository."""
        return targets_in(path, self._given)

    def _of_setup(self) -> list[Mount]:
        """Return all mounts, of which a later one lies over an earlier one."""
        setup = self._setup
        volumes = sorted({one.target: one for one in setup.volumes}.values(), key=lambda one: one.target)
        copies = (
            one
            for one in setup.copies
            if not any(over.source and is_below(one.target, over.target) for over in volumes)
        )
        found = [*copies, *volumes]
        if setup.is_astro:  # `astro dev` mounts it
            found.append(Mount(joined(setup.context, "include"), f"{setup.home}/include", is_writable=True))
        sources = (setup.source_of(self.dags), *(one.source for one in found if is_below(one.target, self.dags)))
        if any(map(setup.repository.has_python, sources)):
            return found
        if elsewhere := next(targets_in(setup.dags, found), ""):
            self.dags = elsewhere
            return found
        self.has_image = False
        return [*self._without_image(), *found]

    def _without_image(self) -> Iterator[Mount]:
        setup = self._setup
        home = self._setup.home
        yield from (Mount(folder, home) for folder in dict.fromkeys((".", setup.bases[0])))
        if (
            home == OFFICIAL_HOME and setup.capture is None
        ):  # paths that start at `__file__` then lead where they do in the repository
            self.dags = joined(home, setup.dags)
        yield Mount(setup.dags, self.dags)
        yield from managed.uploads(setup)
        if home == COMPOSER_HOME and any(f"{home}/data" in text for text in managed.texts(setup)):
            yield Mount("data", f"{home}/data", is_writable=True)

    def _is_whole(self, one: Mount) -> bool:
        """Return whether a mount has the project itself, with the files of its tools and its later exports."""
        return one.source in self._setup.bases and not is_below(one.target, self.dags)

    def _table(self) -> list[Mount]:
        """Return one mount for each target. Copies to one folder are merged, as Docker merges them."""
        table: dict[str, Mount] = {}
        pending = self._given[::-1]
        while pending:
            one = pending.pop()
            if one.source in self._setup.bases:
                self._ignore(one)
            other = table.get(one.target)
            is_taken = other is not None and other.source != one.source
            is_merged = is_taken and one not in self._setup.volumes
            entries = self._entries(one) if is_merged or self._is_whole(one) else []
            if 0 < len(entries) <= ENTRIES_MAX:
                pending += entries
            else:
                table[one.target] = one._replace(source=other.source) if other and not one.source else one
        return sorted(table.values(), key=lambda one: one.target)

    def _ignore(self, whole: Mount) -> None:
        """Leave out the ignored files of a mount of the project, unless another mount names their folder."""
        setup = self._setup
        sent = self._sent
        named = [one.source for one in (*setup.copies, *setup.volumes) if one.source not in setup.bases]
        for file in sent.below(whole.source):
            is_ignored = sent.git_ignores(file) or (whole in setup.copies and sent.is_listed(file, ".dockerignore"))
            is_dag = is_below(file, setup.dags) and file.endswith(CODE)
            is_needed = is_dag or any(is_below(file, path) for path in named)
            if is_ignored and not is_needed:
                sent.ignored.add(file)

    def _entries(self, folder: Mount) -> list[Mount]:
        files = self._sent.below(folder.source) if folder.source else []
        if not self.has_image and self._sent.tracked:
            files = [file for file in files if file in self._sent.tracked]
        names = {posixpath.relpath(file, folder.source).partition("/")[0] for file in files}
        writable = self._writable_in(folder)
        names = {name for name in names if name[0] != "." or name in (".airflowignore", ".dbt", ".dlt")}
        return [
            Mount(joined(folder.source, name), joined(folder.target, name), is_writable=name in writable)
            for name in sorted(names | writable)
        ]

    def _writable_in(self, folder: Mount) -> set[str]:
        """Return the folders in a writable mount of the whole project, also empty ones and those that Git ignores."""
        if not folder.is_writable:
            return set()
        paths = (path for path in (self._root / folder.source).glob("[!._]*") if path.is_dir())
        return {path.name for path in paths if not (path / "pyvenv.cfg").exists()}.difference(_OF_AIRFLOW)

    def _is_loaded(self, file: str, table: Iterable[Mount]) -> bool:
        """Return whether Airflow itself can import a file."""
        folders = (self.dags, self.plugins, f"{self._setup.home}/config")
        return any(is_below(target, folder) for target in targets_in(file, table) for folder in folders)

    def is_named(self, path: str) -> bool:
        """Return whether the code, a variable or a captured Connection or Variable has a path."""
        return re.search(rf"(?<![\w.-]){re.escape(path)}(?![\w.-])", self._texts) is not None

    @cached_property
    def _texts(self) -> str:
        texts = [*self.code.texts, *(one.text for one in self._setup.env.values())]
        if (capture := self._setup.capture) is not None:
            texts += capture.variables.values()
            texts += (str(fields.get("extra", "")) for fields in capture.connections.values())
        return "\n".join(texts)

    def _is_needed(self, file: str, table: Iterable[Mount]) -> bool:
        """Return whether a task can read a file. Code can list a folder, so the name of one above it counts too."""
        if file in self.code.files or self._is_loaded(file, table) or posixpath.basename(file) == "profiles.yml":
            return True
        if any(map(self.is_named, file.split("/"))):
            return True
        scripts = (one for one in self._setup.repository.files if one.endswith(".sh") and one != file)
        called = (one for one in scripts if self.is_named(posixpath.basename(one)))
        return any(posixpath.basename(file) in self._setup.repository.searched(one) for one in called)

    def shows(self, path: str) -> bool:
        """Return whether tasks find a file or folder at a path."""
        if any(is_below(target, path) for target in self.mounts):
            return True
        source = source_of(self.mounts, path)
        return bool(source) and (any(is_below(source, one) for one in self.keep) or bool(self._sent.below(source)))

    def _add(self, one: Mount) -> None:
        setup = self._setup
        sent = self._sent
        target = one.target
        source = one.source or target.removeprefix(setup.home).strip("/").lstrip(".")
        if target == self._logs and self.is_named(target):
            setup.note(f"files in {target} are lost after each task; to persist them, add it to `mounts` and `keep`")
        if self._is_unused(one, source):
            return
        if problem := target_problem(target) or self._inside_kept(source, target):
            setup.note(f"the mount of {one.source or 'a volume'} at {target} is ignored: {problem}")
        elif self._is_kept(one, source):
            self._keep(one, source)
        elif one not in self._given and self._is_large_data(source):
            setup.note(f"{source} is too large to upload; if tasks read it, add it to both `mounts` and `keep`")
        elif one.source and sent.below(source):
            self.mounts[target] = source
        elif posixpath.splitext(source)[1] and not setup.repository.has(source):
            self.missing[target] = source

    def _keep(self, one: Mount, source: str) -> None:
        if len(self.keep) == FOLDERS_MAX:
            self._setup.note(f"{source} will not persist, because airflow.keep is limited to {FOLDERS_MAX} folders")
            if self._sent.below(source):
                self.mounts[one.target] = source
            return
        is_taken = not one.source and self._setup.repository.has(source)
        if is_taken or source.startswith("."):  # a kept folder cannot have a leading dot
            source = f"volumes/{source.lstrip('.')}"
        self.mounts[one.target] = source
        self.keep.append(source)

    def _is_unused(self, one: Mount, source: str) -> bool:
        """Return whether a mount has Airflow's logs or database, or serves only the build of the image."""
        if one.target == self._logs:
            return True
        capture = self._setup.capture
        if capture is not None and one.target == capture.sqlite_folder and self._is_kept(one, source):
            return not self.is_named(posixpath.basename(one.target))
        is_loose = (self._root / source).is_file() and not is_below(one.target, self._setup.home)
        is_for_build = is_loose and (one in self._setup.copies or source.endswith(".sh"))
        return is_for_build and not self.is_named(one.target)

    def _is_large_data(self, path: str) -> bool:
        return self._sent.size(path) > ARCHIVE_BYTES_MAX and not self._setup.repository.has_python(path)

    def _inside_kept(self, source: str, target: str) -> str:
        """Return why a mount cannot be inside a kept one; "" if it is not, or shows what is there anyway."""
        for above, kept in self.mounts.items():
            is_inside = kept in self.keep and is_below(target, above)
            if is_inside and source != kept + target.removeprefix(above):
                return f"that path is inside the kept folder {kept}; move {source} into {kept}"
        return ""

    def _is_kept(self, one: Mount, source: str) -> bool:
        """Return whether a mount is a writable folder that has none of Airflow's own folders."""
        setup = self._setup
        path = self._root / source
        is_folder = path.is_dir() if one.source and path.exists() else not (path.suffix or path.name == ".env")
        if not (one.is_writable and is_folder):
            return False
        if source.startswith(".") and self._sent.below(source):  # only a plain mount can send its files
            return False
        own = (self.dags, self.plugins, self._logs, f"{setup.home}/config")
        if any(is_below(folder, one.target) for folder in own):
            return False
        if any(is_below(folder, source) for folder in (setup.dags, *map(setup.source_of, own))):
            return False
        is_loaded = is_below(one.target, self.dags) or is_below(one.target, self.plugins)
        return not (is_loaded and setup.repository.has_python(source))  # then it is a part of these folders

    def _is_seed(self, path: str) -> bool:
        if self._is_large_data(path):
            self._setup.note(f"the files in {path} are too large to upload, so tasks start without them")
            return False
        return bool(self._sent.below(path))
