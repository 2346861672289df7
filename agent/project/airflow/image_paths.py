"""Warnings about paths that exist only in Airflow's images, and about kept folders whose files are not sent."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.files.kept_folders import is_within
from agent.project.airflow.setups import Mount, joined, mounts_of
from agent.project.sent_files import Packer
from prime._dag_contract import IMAGE_HOMES

_AS_SEARCH_PATH: Final = re.compile(r"""template_searchpath\s*=\s*([\[(]\s*(["'][^"']*["']\s*,\s*)*)?["']$""")
_AS_DEFAULT: Final = re.compile(r"""AIRFLOW_HOME(["']\s*(,|\)\s*or)\s*(default=)?["']|:?-)$""")
_TEXTS: Final = frozenset({".py", ".sh", ".bash", ".sql", ".yml", ".yaml", ".json", ".toml", ".ini", ".cfg", ".conf"})
_OF_THE_IMAGE: Final = re.compile(r"(docker-)?compose\b.*\.ya?ml|airflow\.cfg|optimus\.yaml")
_OF_EVERY_HOME: Final = ("logs", "config", "plugins", "airflow.*", ".*")
_BYTES_MAX: Final = 1024 * 1024  # a larger file is data
_EDITS_MAX: Final = 10  # warnings for one file


class _Image:
    """The folders of Airflow's containers: its home, and what the compose file mounts."""

    def __init__(self, mounts: Iterable[Mount]) -> None:
        self._folders = dict.fromkeys(IMAGE_HOMES, ".")  # each with its place in the project
        for source, target, _is_writable in mounts:
            usual = re.sub(f"^({'|'.join(IMAGE_HOMES)})/", "", target)
            folder = source or usual.lstrip("/")
            is_below_root = target.startswith("/") and bool(target.strip("/"))
            if is_below_root and folder != usual:
                self._folders[target] = folder
        longest_first = "|".join(map(re.escape, sorted(self._folders, key=len, reverse=True)))
        self._pattern = re.compile(rf"(?<![\w.)}}-])(?<!:/)({longest_first})(?![\w.-])/?([\w./-]*)")

    def uses(self, text: str) -> Iterator[_Use]:
        """Yield the paths of a text that begin with one of these folders."""
        if any(folder in text for folder in self._folders):  # much faster than the pattern
            for found in self._pattern.finditer(text):
                folder = self._folders[found[1]]
                yield _Use(found[0], found.start(), found[1], folder, joined(folder, found[2].lstrip("/")))


class _Use(NamedTuple):
    """A path in a text. prefix: the image's folder. folder, relative: the prefix and the path in the project."""

    path: str
    start: int
    prefix: str
    folder: str
    relative: str


def path_warnings(packer: Packer, source: AirflowConfig) -> Iterator[Problem]:
    """Yield a warning for each path of an image that tasks lack, and for unsent kept files."""
    yield from _outside_mounts(packer, source) if source.mounts else _of_the_image(packer, source)
    yield from _not_sent(packer, source)
    yield from _sent_secret_files(packer, source)


def _sent_secret_files(packer: Packer, source: AirflowConfig) -> Iterator[Problem]:
    """Yield a warning for each secret file that a mount also sends."""
    archives = packer.pack("", source.entries)[0].values() if source.secret_files else ()
    for path in source.secret_files:
        place = source.source_of(path)
        if any(place in archive.listing.files for archive in archives):
            text = f"{place} is uploaded with the jobs, so any viewer can read it; list it in .primeignore"
            yield Problem(packer.project_file, 1, 1, "airflow.secret_files", text, Severity.WARNING)


def _texts(packer: Packer, source: AirflowConfig) -> Iterator[tuple[str, str]]:
    """Yield the name and the text of each sent file with code or settings, without its lines of comments."""
    root = packer.start("", ".")[0]
    for archive in packer.pack("", source.entries)[0].values():
        for name, member in archive.listing.files.items():
            path = root / name
            is_exempt = path.name == packer.project_file or _OF_THE_IMAGE.fullmatch(path.name)
            if path.suffix in _TEXTS and member.size <= _BYTES_MAX and not is_exempt:
                with suppress(OSError):  # it was removed just now
                    yield name, re.sub(r"(?m)^[ \t]*(#|--).*", "", path.read_text(errors="replace"))


def _outside_mounts(packer: Packer, source: AirflowConfig) -> Iterator[Problem]:
    """Yield a warning for each entry of the home that the DAGs name, and that is neither sent nor kept."""
    if source.image:  # its home can have any file
        return
    pattern = re.compile(rf"(?<![\w.)}}/-]){re.escape(source.home)}/(\w[\w.{{}}-]*)(/?)")
    root = packer.start("", ".")[0]
    folders = source.dag_sources
    seen = set[str]()
    for name, code in _texts(packer, source):
        is_of_dags = any(folder == "." or is_within(name, folder) for folder in folders)
        if not is_of_dags:
            continue
        for found in pattern.finditer(code):
            entry = found[1].rstrip(".}")
            if entry not in seen and not _is_in_home(entry, source, root):
                text = _about_unmounted(source, entry, is_folder=bool(found[2]) or "." not in entry)
                yield Problem(name, code.count("\n", 0, found.start()) + 1, 1, "", text, Severity.WARNING)
            seen.add(entry)


def _is_in_home(entry: str, source: AirflowConfig, root: Path) -> bool:
    """Return whether the home of a task has an entry, or may lose it."""
    path = f"{source.home}/{entry}"
    if any(fnmatchcase(entry, pattern.partition("/")[0]) for pattern in (*_OF_EVERY_HOME, *source.scratch)):
        return True
    if any(is_within(file, path) for file in source.secret_files):
        return True
    if place := source.source_of(path):
        has_kept = source.is_kept(place) or any(is_within(folder, place) for folder in source.keep or ())
        return has_kept or (root / place).exists()
    return any(is_within(target, path) for target in source.mounts)


def _about_unmounted(source: AirflowConfig, entry: str, *, is_folder: bool) -> str:
    home = source.home
    user = "run" if source.shared_home else "task"
    folder = entry if is_folder and "{" not in entry else "data"
    cure = f"add `{home}/{folder}: {folder}` to airflow.mounts and {folder} to airflow.keep"
    if folder != entry:
        cure = f"move it into {home}/{folder}, and {cure}"
    return (
        f"{home}/{entry} is not mounted, so each {user} starts without it; if {user}s share it, {cure}; "
        "if it is temporary, list it in airflow.scratch"
    )


def _of_the_image(packer: Packer, source: AirflowConfig) -> Iterator[Problem]:
    image = _Image(mounts_of(packer.start("", ".")[0], source.dags))
    for name, code in _texts(packer, source):
        yield from _in_file(name, code, source, image)
    yield from _in_variables(source.env, image, packer.project_file)


def _in_file(name: str, code: str, source: AirflowConfig, image: _Image) -> Iterator[Problem]:
    edits: dict[str, list[_Use]] = {}
    for use in image.uses(code):
        if not _works(use, code[max(0, use.start - 400) : use.start], source):
            edits.setdefault(_edit(name, use, source), []).append(use)
    for edit, (use, *others) in islice(edits.items(), _EDITS_MAX):
        more = f"; the file contains {len(others) + 1} such paths" if others else ""
        message = f"{use.path} is a path in the Airflow image, which only airflow.mounts creates; {edit}{more}"
        yield Problem(name, code.count("\n", 0, use.start) + 1, 1, "", message, Severity.WARNING)


def _works(use: _Use, before: str, source: AirflowConfig) -> bool:
    """Return whether a path needs no edit. Tasks also search the project for templates of the image's home."""
    if _AS_SEARCH_PATH.search(before):
        return use.prefix in IMAGE_HOMES and use.folder == "." and _is_known(use.relative, source)
    if re.search(r"""\+\s*f?["']$""", before):  # the end of another path, as after the edit
        return not use.prefix.startswith(IMAGE_HOMES)
    return _AS_DEFAULT.search(before) is not None


def _is_known(path: str, source: AirflowConfig) -> bool:
    known = (*source.entries, *(source.keep or ()))
    return any("." in (one, path) or is_within(path, one) or is_within(one, path) for one in known)


def _edit(name: str, use: _Use, source: AirflowConfig) -> str:
    """Return what to write instead of a path, and which key its folder needs."""
    if re.search(r"(\.local|env\w*)/bin(/|$)", use.relative):
        return "add the package to the requirements, and run its program from the task's PATH"
    below = "" if use.folder == "." else f"/{use.folder}"
    in_python = 'os.environ["AIRFLOW_HOME"]' + (below and f' + "{below}"')
    forms = {".py": in_python, **dict.fromkeys((".sh", ".bash"), f"$AIRFLOW_HOME{below}")}
    in_dbt = Path(name).name == "profiles.yml"  # dbt seldom runs at the top of the project
    form = f"{{{{ env_var('AIRFLOW_HOME') }}}}{below}" if in_dbt else forms.get(Path(name).suffix)
    edit = f"replace {use.prefix} with {form}" if form else f"use a relative path, {use.relative}"
    if _is_known(use.relative, source):
        return edit
    top = use.folder if below else use.relative.partition("/")[0]
    return f"{edit}, and list {top} in airflow.files, or in airflow.keep if tasks write there"


def _in_variables(variables: Mapping[str, str], image: _Image, file: str) -> Iterator[Problem]:
    for name, value in variables.items():
        if use := next(image.uses(value), None):
            text = f"{use.path} is a path in the Airflow image; use a relative path, {use.relative}"
            yield Problem(file, 1, 1, f"airflow.env.{name}", text, Severity.WARNING)


def _not_sent(packer: Packer, source: AirflowConfig) -> Iterator[Problem]:
    """Yield a warning for each kept folder that has files here and would start empty."""
    for folder in source.keep or ():
        if any(one == "." or is_within(folder, one) or is_within(one, folder) for one in source.entries):
            continue
        files = (path for path in packer.paths("", [folder]) if path.is_file() and not path.name.startswith("."))
        if (file := next(files, None)) is not None:
            text = (
                f"{folder} starts empty, because files such as {file.name} are not uploaded; list it in "
                "airflow.files if tasks read them, or otherwise in .primeignore"
            )
            yield Problem(packer.project_file, 1, 1, "airflow.keep", text, Severity.WARNING)
