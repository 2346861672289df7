"""A job with state gets a warning if its scripts write outputs, but can never write `_state`."""

from __future__ import annotations

import json

import pytest

from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.project.trees import write

OUT = '> "$JOB_DIR/out/outputs.json"'
COUNTS = f"""echo '{{"n": 5}}' {OUT}"""
SAVES = f"""echo '{{"_state": {{"last": 5}} }}' {OUT}"""
DUMPS = "import json, os\njson.dump(%s, open(os.environ['JOB_DIR'] + '/out/outputs.json', 'w'))\n"
FILES = {"count.py": DUMPS % "{'n': 5}", "save.py": DUMPS % "{'_state': {'last': 5}}"}
IMAGE = {"task": "container", "config": {"IMAGE": "sync:1"}}


@pytest.mark.parametrize(
    ("job", "is_warned"),
    [
        pytest.param({"run": COUNTS}, True, id="in the shell"),
        pytest.param({"run": COUNTS.replace('"n"', '"new_state"')}, True, id="under a similar name"),
        pytest.param({"run": "python3 count.py", "files": ["count.py"]}, True, id="in a Python script"),
        pytest.param({"task": {"name": "python", "config": {"FILE": "count.py"}}, "files": ["count.py"]}, True),
        pytest.param({"run": SAVES.replace("outputs.json", "output.json")}, True, id="to a misspelled file"),
        pytest.param({"run": SAVES.removesuffix(OUT)}, True, id="to stdout"),
        pytest.param({"run": "python3 save.py", "files": ["save.py"]}, False, id="saved"),
        pytest.param({"run": f"if test -e /new; then {SAVES}; else {COUNTS}; fi"}, False, id="saved sometimes"),
        pytest.param({"steps": {"count": {"run": COUNTS}, "save": {"run": SAVES}}}, False, id="saved by another step"),
        pytest.param({"steps": {"count": {"run": COUNTS}, "save": IMAGE}}, False, id="an image may save it"),
        pytest.param({"run": f"/opt/sync {OUT}"}, False, id="a program may save it"),
        pytest.param({"run": f"""echo '{{"n": 5}}' | /opt/sync {OUT}"""}, False, id="a filter may save it"),
        pytest.param({"run": COUNTS, "allow": ["unsaved_state"]}, False, id="allowed"),
        pytest.param({"run": COUNTS, "edition": "none"}, False, id="no edition"),
    ],
)
def test_state_that_no_script_writes_is_reported(tmp_path, job, is_warned):
    project = f"edition: 2027\nproject: shop\njobs:\n  sync: {json.dumps(job | {'state': {'last': 0}})}\n"
    write(tmp_path, {"prime.yaml": project, **FILES})
    problems = validate(load_folder(tmp_path)).problems
    assert [(problem.check, problem.severity) for problem in problems] == [("unsaved_state", "warning")] * is_warned
