"""Jobs that 0.30.0 stored without an edition write the same after the upgrade, until an apply accepts the change."""

import json
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from agent.client.client import path
from agent.client.errors import Refused
from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.releases.installations import Installation, unpack_earlier

pytestmark = [pytest.mark.system, pytest.mark.e2e, pytest.mark.no_cover, pytest.mark.timeout(600)]

RELEASE = "5bb61477"
NAMES = "$PROJECT $NAMESPACE $JOB_NAME"
SECOND_TRY = 'test "$PRIME_ATTEMPT" = 2; echo paid'
PADDED = {"PADDED": " a "}
FOLDER = 'echo "${PWD#"$JOB_DIR"}/"'
PYTHON = "import os\nprint(os.path.relpath('.', os.environ['JOB_DIR']), os.environ['PROJECT'])"
FUNCTION = """\
import os, prime

@prime.job(task={"config": {"INSTALL": "false", "PYTHON": "%s"}})
def function():
    print(os.environ["PROJECT"], os.environ["JOB_NAME"], "START_DATE" in os.environ)
"""
PIPELINE = """\
import prime

@prime.job(cron="0 2 * * *", start="2026-03-01", schedule={"end_date": "2026-03-03"}, window="1d")
def load(): ...

@prime.job(after=load)
def report(): ...
"""


def shell(script, **keys):
    return {"task": {"name": "shell", "config": {"SCRIPT": script}}, **keys}


def padded(hooktype, script, secret="TOKEN"):
    """Return a job whose task and hook print variables that have outer spaces before they are trimmed."""
    show = 'echo "<$A> <$B> ${#TOKEN}"'
    hook = {"name": "shell", "instance": "tell", "hooktype": hooktype, "config": {"SCRIPT": show}}
    env = {"A": "{{ .proj.PADDED }}", "B": f"{{{{ if .secret.{secret} }}}} --token {{{{ end }}}}"}
    return shell(f"{show}; {script}", env=env, secrets=["TOKEN"], hooks=[hook])


@dataclass
class Case:
    keys: dict
    writes: str
    assets: dict | None = None
    instance: str = "shell"
    state: str = "success"


WITHOUT_SECRET = padded("fail", "false", secret="ABSENT")
WITHOUT_SECRET["task"]["config"]["B"] = "only the hook reads the secret"
CASES = {
    "continues": Case(shell("grep -q x /dev/null\necho 'a\\tb'"), "a\tb"),
    "names": Case(shell(f"echo /data/$PROJECT/out {NAMES} $START_DATE"), "/data/p/out p n names 2026-03-02"),
    "relative": Case(shell(f"echo '{{}}' > out/outputs.json; cat in/data/a.csv; {FOLDER}", files=["data"]), "1\n/"),
    "dotenv": Case(
        shell("grep -h -e ^REGION= -e ^TOKEN= in/.env in/.secret | cut -c1-6", env={"REGION": "eu"}, secrets=["TOKEN"]),
        "REGION\nTOKEN=",
    ),
    "secret": Case(shell("false\ntest {{ .secret.TOKEN }} = open-sesame && echo right"), "right"),
    "interpreter": Case(shell(f"#!{sys.executable}\n{PYTHON}"), ". p"),
    "asset": Case({"task": {"name": "shell"}}, "a\tb\n/", {"load.sh": f"false\necho 'a\\tb'\n{FOLDER}\n"}),
    "asset-interpreter": Case({"task": {"name": "shell"}}, ". p", {"script.sh": f"#!{sys.executable}\n{PYTHON}\n"}),
    "padded": Case(
        shell(
            'echo "<$A> <$B> <$C> ${#TOKEN}"',
            env={"A": " a\t", "B": "{{ if true }} full {{ end }}", "C": '{{ index .params "absent" }}'},
            secrets=["TOKEN"],
        ),
        "<a> <full> <> 11",
    ),
    "padded-task": Case(padded("fail", "true"), "<a> <--token> 11"),
    "padded-fail-hook": Case(padded("fail", "false"), "<a> <--token> 11", instance="tell", state="failed"),
    "padded-teardown": Case(padded("teardown", "true"), "<a> <--token> 11", instance="tell"),
    "missing-secret": Case(WITHOUT_SECRET, "<a> <> 11", instance="tell", state="failed"),
    "zero-retries": Case(
        {
            "edition": 2027,
            "behavior": {"retry": {"count": 0}},
            "steps": {"pay": {"task": "shell", "config": {"SCRIPT": SECOND_TRY}, "retry": {"delay": "0s"}}},
        },
        "paid",
        instance="pay",
    ),
    "capital-false": Case(
        shell(
            "echo {{ if .params.options.delete }}deleted{{ end }}",
            params={"options": {"type": "json", "default": {"delete": "unquoted False"}}},
            edition=2027,
        ),
        "deleted",
    ),
    "substitution": Case(shell('a=$(false; echo continued); echo "$a"', edition=2027), "continued"),
    "container-continues": Case(
        {
            "edition": 2027,
            "task": {"name": "container", "executor": "process", "config": {"IMAGE": "-", "COMMAND": "false\necho on"}},
        },
        "on",
        instance="container",
    ),
    "split-value": Case(
        shell("printf '<%s>' {{ .params.options }}", params={"options": {"default": "-a -b"}}, edition=2027), "<-a><-b>"
    ),
    "strict": Case(shell(f'echo "${{PROJECT:-unset}}"; {FOLDER}', edition=2027), "unset\n/in/"),
    "background": Case(shell("(sleep 1; exit 3) & echo started", edition=2027), "started"),
    "artifact": Case(
        shell("echo $TOKEN > a.csv; echo kept", secrets=["TOKEN"], artifacts=["a.csv"], edition=2027), "kept"
    ),
    "leaves": Case(shell("echo row >> out.csv; cat out.csv", edition=2027), "row"),
    "edits": Case(shell("echo 2 > in/data/a.csv; echo edited", files=["data"]), "edited"),
    "state": Case(shell("""echo '{"last": 1}' > out/outputs.json; echo moved""", state={"last": 0}), "moved"),
    "container": Case(
        {"task": {"name": "container", "executor": "process", "config": {"IMAGE": "-", "COMMAND": f"echo {NAMES}"}}},
        "p n container",
        instance="container",
    ),
    "sensor": Case(
        shell("echo ready", dependencies=[{"command": {"name": "ready", "run": 'test "$JOB_NAME" = sensor'}}]), "ready"
    ),
    "hook": Case(
        shell("true", hooks=[{"name": "shell", "instance": "tell", "config": {"SCRIPT": f"false\necho {NAMES}"}}]),
        "p n hook",
        instance="tell",
    ),
}
UNAFFECTED = {
    "optimus": Case({"task": {"name": "loader"}}, "p n optimus", instance="loader"),
}
OTHERS = {"function": Case({}, "p function True", instance="python")}
DAILY = shell("true", schedule={"start_date": "2026-03-01", "end_date": "2026-03-03", "interval": "0 2 * * *"})
DAILY["task"]["window"] = {"size": "1d"}
STEP = {"steps": {"one": {"task": "shell", "config": {"SCRIPT": "true"}}}, "edition": 2027}
COMPARED = {  # path below jobs/: its keys, and the new defaults that only a comparison with its files shows
    "top-window": (UNAFFECTED["optimus"].keys | {"window": "1d"}, {"top_level_window"}),
    "top-notify": (shell("true", notify=["slack://#data"], edition=2027), {"top_level_notify"}),
    "unsent": (shell("ls data/*.csv || true", edition=2027), {"whole_project"}),
    "folders": (shell("find data", files=["data"], edition=2027), {"empty_folders", "file_times"}),
    "logs": (shell("echo a > run.log", edition=2027), {"logs_are_artifacts"}),
    "follower": (shell("true", schedule={"after": "daily"}, edition=2027), {"inherited_window"}),
    "steps": (STEP, set()),
    "team/shared": (STEP, {"steps_inherit_task"}),
}
SCRIPTS = ["top-notify", "unsent", "folders", "logs", "follower", "steps", "shared"]
AFFECTED = sorted([*CASES, *OTHERS, *SCRIPTS, "daily", "family", "load", "report", "staged", "versions"])


def versioned(code):
    return DAILY | {"edition": 2027, "task": DAILY["task"] | {"config": {"SCRIPT": f"echo {code}"}}}


def staged(load):
    scripts = {"fetch": "echo fetched once >> rows", "load": load}
    steps = {name: {"task": "shell", "config": {"SCRIPT": script}} for name, script in scripts.items()}
    steps["load"]["after"] = ["fetch"]
    schedule = {"start_date": "2026-03-01", "end_date": "2026-03-02T12:00:00Z", "interval": "0 2 * * *"}
    unlock = {"name": "shell", "instance": "unlock", "hooktype": "teardown", "config": {"SCRIPT": "true"}}
    return {"schedule": schedule, "window": {"size": "1d"}, "workdir": "shared", "steps": steps, "hooks": [unlock]}


class Site:
    """A project folder, and the agent that 0.30.0 has applied it to."""

    def __init__(self, root: Path):
        self.folder = root / "project"
        self.agent = AgentProcess(root / "data", "--executors", "process")

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        text = text if isinstance(text, str) else re.sub(r'"unquoted (.*?)"', r"\1", json.dumps(text))
        (self.folder / name).write_text(text)

    def write_settings(self, **variables):
        project = {"name": "p", "config": {"executor": "process"}, "variables": variables | PADDED}
        self.write(
            "optimus.yaml", {"version": 1, "project": project, "namespaces": [{"name": "n", "job": {"path": "jobs"}}]}
        )

    def write_job(self, name, keys):
        self.write(f"jobs/{name}/job.yaml", {"version": 3, "name": Path(name).name, "owner": "tests", **keys})

    def prime(self, *words):
        return prime("--host", self.agent.url, *words, folder=self.folder)

    def apply_as_released(self, what, *options):
        command = [*self.agent.prefix, *PROGRAM, "--host", self.agent.url, what, "apply", *options]
        subprocess.run(command, cwd=self.folder, check=True)

    def start_run(self, job):
        body = {"scheduled_at": "2026-03-02T02:00:00Z"}
        return self.agent.client().post(path("projects", "p", "jobs", job, "runs"), body)["run"]["id"]

    def output(self, run, instance="shell"):
        """Return the state of a run, and what an instance has printed."""
        state = self.agent.wait_final(run)["state"]
        lines = self.agent.output(run, instance).decode().splitlines()
        return state, "\n".join(line for line in lines if not line.startswith(("warning:", "note:", "prime:")))

    def check_writes(self):
        cases = CASES | UNAFFECTED | OTHERS | {"family.eu": Case({}, "family.eu")}
        runs = {name: self.start_run(name) for name in cases}
        written = {name: self.output(run, cases[name].instance) for name, run in runs.items()}
        assert written == {name: (case.state, case.writes) for name, case in cases.items()}


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    """The prefix that makes a command run 0.30.0."""
    return Installation(unpack_earlier(tmp_path_factory.mktemp("release"), RELEASE)).prefix()


@pytest.fixture(scope="module")
def stored(tmp_path_factory, released):
    """The folder of a site whose 0.30.0 agent was killed, and a run that had failed before."""
    site = Site(tmp_path_factory.mktemp("stored"))
    site.write_settings(REGION="eu")
    site.write("data/a.csv", "1\n")
    site.write("jobs/jobs.py", FUNCTION % sys.executable)
    site.write("jobs/pipeline_jobs.py", PIPELINE)
    plugin = {"name": "loader", "plugintype": "task", "image": "none", "entrypoint": f"false; echo {NAMES}"}
    site.write("plugins/optimus-plugin-loader.yaml", plugin | {"description": "unquoted ! today's checks reject this"})
    for name, case in (CASES | UNAFFECTED).items():
        site.write_job(name, case.keys)
        for asset, text in (case.assets or {}).items():
            site.write(f"jobs/{name}/assets/{asset}", text)
    for name, (keys, _defaults) in COMPARED.items():
        site.write_job(name, keys)
    site.write("jobs/team/this.yaml", {"task": {"env": {"REGION": "eu"}}})
    (site.folder / "data/empty").mkdir()
    site.write_job("daily", DAILY)
    site.write_job("versions", versioned("first"))
    site.write_job("staged", staged("false"))
    site.write_job(
        "family", shell("echo $JOB_NAME; test $PRIME_ATTEMPT != 1 -o $JOB_NAME = family.eu", partitions=["eu", "us"])
    )

    site.agent.prefix = released
    site.agent.start()
    try:
        site.apply_as_released("plugin")
        site.write("plugins/optimus-plugin-loader.yaml", plugin)
        site.apply_as_released("job", "--python", sys.executable)
        site.agent.client().put(path("projects", "p", "secrets", "TOKEN"), {"value": "open-sesame "})
        site.check_writes()
        for name, code in (("daily", 0), ("versions", 0), ("staged", 1)):
            assert site.prime("backfill", name, "--day", "2026-03-01", "--yes", "--wait").code == code
        site.write_job("versions", versioned("second"))
        site.write_job("staged", staged("cat rows"))
        site.apply_as_released("job", "--python", sys.executable)
        failed = site.start_run("family.us")
        assert site.output(failed) == ("failed", "family.us")
    finally:
        site.agent.kill()
    return site.folder.parent, failed


@pytest.fixture
def site(stored, tmp_path):
    """A copy of that site, with today's agent."""
    site = Site(shutil.copytree(stored[0], tmp_path / "site", symlinks=True, ignore=shutil.ignore_patterns("*.sock")))
    site.agent.start()
    yield site
    site.agent.leave()


def old_defaults(site):
    return sorted(path.removeprefix("p/") for path in site.agent.client().get(("problems",), limit=200)["old_defaults"])


def test_new_runs_and_a_retry_write_what_they_wrote_before(site, stored):
    site.check_writes()
    _folder, failed = stored
    site.agent.client().post(path("runs", failed, "retry"), {})
    assert site.output(failed) == ("success", "family.us")


def test_a_renamed_job_keeps_its_defaults(site):
    assert site.prime("job", "rename", "names", "renamed").code == 0
    assert site.output(site.start_run("renamed")) == ("success", "/data/p/out p n renamed 2026-03-02")
    assert "renamed" in old_defaults(site)


def test_a_run_of_an_untouched_job_points_to_the_plan_instead_of_reporting_edits(site):
    notes = site.prime("job", "run", "continues").err
    assert ("`prime job plan`" in notes, "differs" in notes) == (True, False)


def test_problems_names_the_jobs_without_failing(site):
    assert old_defaults(site) == AFFECTED
    answer = site.prime("problems", "--strict", "--job", "names")
    assert answer.code == 0
    assert "p/names" in answer.err
    assert "p/asset" not in answer.err


def test_the_first_apply_stops_until_the_defaults_are_accepted(site):
    for file in site.folder.glob("jobs/*.py"):
        file.unlink()
    accepted = {"continues", "secret", "asset", "padded", "daily", *UNAFFECTED}  # today's checks reject most others
    for folder in (site.folder / "jobs").iterdir():
        if folder.name not in accepted:
            shutil.rmtree(folder)
    site.write_settings(REGION="us")
    client = site.agent.client()
    before = client.get(path("projects", "p", "jobs"))["jobs"]

    plans = {job["name"]: job for job in json.loads(site.prime("job", "plan", "-o", "json").out)["jobs"]}
    assert {name for name, job in plans.items() if job["new_defaults"]} == plans.keys() - UNAFFECTED.keys()
    assert {name for name, job in plans.items() if job["effect"] == "unchanged"} == UNAFFECTED.keys()

    stopped = site.prime("job", "apply", "--force")
    assert stopped.code == 4
    for named in ("strict_shell", "exact_environment", "continues", "padded", "--accept-defaults"):
        assert named in stopped.err
    assert "optimus" not in stopped.err
    assert client.get(path("projects", "p", "jobs"))["jobs"] == before
    assert client.get(path("projects", "p"))["variables"] == {"REGION": "eu"} | PADDED
    assert site.prime("job", "apply", "jobs/optimus").code == 0

    assert site.prime("job", "apply", "--accept-defaults", "--leave", "report", "--leave", "follower").code == 0
    assert plans.keys().isdisjoint(old_defaults(site))
    assert site.output(site.start_run("continues"))[0] == "failed"
    assert [job["job"] for job in client.get(path("projects", "p", "old-code"))["jobs"]] == ["p/versions"]
    assert site.prime("job", "apply", "--force", "--leave", "report", "--leave", "follower").code == 0


def test_the_stop_names_the_changes_that_only_the_files_show(site):
    for place, (_keys, expected) in COMPARED.items():
        (plan,) = json.loads(site.prime("job", "plan", f"jobs/{place}", "-o", "json").out)["jobs"]
        named = {default["name"] for default in plan["new_defaults"]}
        assert named - {"background_work_fails", "left_files_hold"} == expected, place
    stopped = site.prime("job", "apply", "jobs/top-window")  # the stored job alone shows no change
    assert (stopped.code, "top_level_window" in stopped.err) == (4, True)


def test_the_first_plan_shows_no_edits_in_untouched_jobs(site):
    answer = site.prime("job", "plan", "jobs/pipeline_jobs.py", "--python", sys.executable, "-o", "json")
    assert {job["name"]: job["changes"] for job in json.loads(answer.out)["jobs"]} == {"load": [], "report": []}


def test_an_old_cli_cannot_replace_a_job_that_has_the_new_defaults(site, released):
    assert site.prime("job", "apply", "jobs/daily", "--accept-defaults").code == 0
    route = path("projects", "p", "jobs", "daily")
    before = site.agent.client().get(route)["spec"]
    site.write_job("daily", versioned("edited"))
    command = [*released, *PROGRAM, "--host", site.agent.url, "job", "apply", "jobs/daily"]
    done = subprocess.run(command, cwd=site.folder, capture_output=True, text=True, check=False)
    assert (done.returncode, "cli_too_old" in done.stderr) == (4, True)
    assert site.agent.client().get(route)["spec"] == before


def test_a_repair_under_new_code_and_after_a_teardown_keeps_the_folder_and_the_steps(site):
    assert site.prime("repair", "staged", "--yes", "--wait").code == 0
    (run, _failed) = site.agent.client().get(("runs",), job="staged")["runs"]
    assert site.output(run["id"], "load") == ("success", "fetched once")
    repeated = [instance["name"] for instance in site.agent.run(run["id"])["instances"] if instance["attempts"]]
    assert repeated == ["load", "unlock"]


def test_a_revert_gives_a_job_with_an_edition_its_code_version_back(site):
    site.write_job("versions", versioned("first"))
    assert site.prime("job", "apply", "jobs/versions", "--accept-defaults").code == 0
    assert site.agent.client().get(path("projects", "p", "old-code"))["jobs"] == []


@pytest.mark.parametrize("job", ["continues", "top-window"])
def test_an_api_client_must_accept_the_defaults_too(site, job):
    route = path("projects", "p", "namespaces", "n", "jobs")
    body = {"specs": [{"path": "job.yaml", "yaml": (site.folder / f"jobs/{job}/job.yaml").read_text()}]}
    client = site.agent.client()
    client.post(route, body | {"dry_run": True})
    with pytest.raises(Refused) as refused:
        client.post(route, body)
    assert (refused.value.status, refused.value.code) == (409, "new_defaults")
    assert client.post(route, body | {"accept_defaults": True})["jobs"] == [job]
