"""A job that runs a script from its checkout gets a warning if its `files` do not include the script."""

from __future__ import annotations

import json

import pytest

from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.project.trees import write

RUN = "python3 scripts/export.py --full"


@pytest.mark.parametrize(
    ("job", "is_warned"),
    [
        pytest.param({"run": RUN}, True, id="no files"),
        pytest.param({"run": RUN, "files": ["notes.txt"]}, True, id="other files"),
        pytest.param({"run": "date && ZONE=eu ./scripts/export.py"}, True, id="as a command"),
        pytest.param({"steps": {"export": {"run": RUN}}}, True, id="in a step"),
        pytest.param({"run": RUN, "files": ["scripts"]}, False, id="sent"),
        pytest.param({"run": RUN, "files": ["."]}, False, id="the whole project"),
        pytest.param({"run": f"cd /srv/shop && {RUN}"}, False, id="in another folder"),
        pytest.param({"run": f"git clone /srv/shop . && {RUN}"}, False, id="cloned"),
        pytest.param({"run": "echo scripts/export.py"}, False, id="only mentioned"),
        pytest.param({"run": "python3 generated.py"}, False, id="not in the checkout"),
        pytest.param({"run": RUN, "allow": ["unsent_script"]}, False, id="allowed"),
        pytest.param({"run": RUN, "edition": "none"}, False, id="no edition"),
    ],
)
def test_a_script_that_is_not_sent_is_reported(tmp_path, job, is_warned):
    project = f"edition: 2027\nproject: shop\njobs:\n  export: {json.dumps(job)}\n"
    write(tmp_path, {"prime.yaml": project, "scripts/export.py": "print(1)\n", "notes.txt": "x"})
    problems = validate(load_folder(tmp_path)).problems
    assert [(problem.check, problem.severity) for problem in problems] == [("unsent_script", "warning")] * is_warned
