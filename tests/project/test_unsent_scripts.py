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


GLOB = 'import glob\nprint(glob.glob("data/*.csv"))\n'
LOOP = "for name in data/*.csv; do echo $name; done"


@pytest.mark.parametrize(
    ("script", "job", "is_warned"),
    [
        pytest.param(GLOB, {}, True, id="a pattern"),
        pytest.param('config.read("app.ini")', {}, True, id="a config file"),
        pytest.param('archive.read("data/a.csv")', {}, False, id="in an archive"),
        pytest.param('root.glob("data/*.csv")', {}, False, id="below another folder"),
        pytest.param('if os.path.exists("data/a.csv"):\n    open("data/a.csv")', {}, True, id="a test"),
        pytest.param('Path("data").glob("*.csv")', {}, True, id="a folder"),
        pytest.param("", {"run": LOOP}, True, id="a shell loop"),
        pytest.param("", {"run": "if [ -f data/a.csv ]; then . ./data/a.csv; fi"}, True, id="a shell test"),
        pytest.param(GLOB, {"files": ["load.py", "data"]}, False, id="sent"),
        pytest.param('Path("data").glob("*.csv")', {"files": ["load.py", "data"]}, False, id="a sent folder"),
        pytest.param(GLOB.replace("csv", "json"), {}, False, id="not in the checkout"),
        pytest.param(GLOB.replace("data/", "/srv/data/"), {}, False, id="absolute"),
        pytest.param(GLOB.replace("data/", "*/"), {}, False, id="no fixed name"),
        pytest.param(f"# {GLOB.splitlines()[1]}", {}, False, id="a comment"),
        pytest.param(f'download(to="data")\n{GLOB}', {}, False, id="created by the script"),
        pytest.param(f'os.chdir("/srv")\n{GLOB}', {}, False, id="in another folder"),
        pytest.param(GLOB, {"run": "fetch --to data\npython3 load.py"}, False, id="created by a command"),
        pytest.param(GLOB, {"run": "echo done"}, False, id="not run"),
        pytest.param(GLOB, {"edition": "none", "run": "python3 $JOB_DIR/in/load.py"}, False, id="no edition"),
    ],
)
def test_an_optional_input_that_is_not_sent_is_reported(tmp_path, script, job, is_warned):
    keys = {"run": "python3 load.py", "files": ["load.py"]} | job
    project = f"edition: 2027\nproject: shop\njobs:\n  load: {json.dumps(keys)}\n"
    write(tmp_path, {"prime.yaml": project, "load.py": script, "data/a.csv": "1\n", "app.ini": ""})
    problems = validate(load_folder(tmp_path)).problems
    assert [(problem.check, problem.severity) for problem in problems] == [("unsent_script", "warning")] * is_warned
