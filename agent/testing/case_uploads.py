"""The files that a test gives to file params. It names each by a path relative to the test file."""

from __future__ import annotations

from pathlib import Path

from agent.jobspec.file_params import local_value
from agent.jobspec.jobspec import ParamType
from agent.testing.case import Case, in_folder
from agent.testing.job_index import JobIndex


def files_of(index: JobIndex, case: Case, folder: str = "") -> dict[str, Path]:
    """Return the path of each file param that a test sets. folder: the path for `{{ .test.dir }}`."""
    declared = index.job(case.job).spec.params
    names = (name for name in case.with_.params if name in declared and declared[name].type is ParamType.FILE)
    beside = (index.folder.root / case.file).parent
    return {name: beside / in_folder(case.with_.params[name], folder) for name in names}


def local_values(index: JobIndex, case: Case, folder: str = "") -> dict[str, object]:
    """Return the values of a test's file params for use without an agent."""
    return {name: local_value(path.name, _size(path)) for name, path in files_of(index, case, folder).items()}


def _size(path: Path) -> int:
    """Return a file's size. One in `with.files` exists only while the test runs."""
    return path.stat().st_size if path.is_file() else 0
