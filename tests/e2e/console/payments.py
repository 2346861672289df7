"""The project of the on-demand guide, for the tests and its picture."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.documents.reader import document
from tests.e2e.value_jobs import Project
from tests.plugins.attempts import write

BAD_SHEET = "payment,day,region,cents\n1,2026-03-02,eu,1900\n2,2026-03-03,eu,n/a\n"


@contextmanager
def payments(folder: Path, prefix: list[str] | None = None) -> Iterator[Project]:
    """Yield the project, applied to an agent of its own. prefix: as in `Project.start`."""
    project = Project(folder, "")
    code, *_others = re.findall(r"^```python\n(.*?)^```", document("docs/on-demand.md"), re.MULTILINE | re.DOTALL)
    defaults = {"task": {"config": {"INSTALL": "false", "PYTHON": sys.executable}}}
    write(project.root, {"jobs/jobs.py": code, "jobs/this.yaml": json.dumps(defaults)})
    project.start(prefix=prefix)
    try:
        project.apply()
        yield project
    finally:
        project.agent.leave()
