"""The whole way from `prime init` to two clusters: the page that shows it, a debugger, and the CI files."""

from __future__ import annotations

import os
import pty
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path

import pytest
import yaml

from agent.service.auth.tokens import new_token
from agent.util.files import write_whole
from tests.cli.project import PLUGIN
from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.e2e.documents.reader import Shell, document, follow
from tests.framework.ci_server import FILES, run_scripts, scripts_of
from tests.plugins.real_packages import CACHE

pytestmark = [pytest.mark.timeout(300)]

Clusters = Mapping[str, AgentProcess]
GITHUB, GITLAB = FILES["github"], FILES["gitlab"]


@pytest.fixture(scope="module")
def clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clusters]:
    """Clusters of one agent, which need their admin's token. `ci` runs no local tasks, so any team may deploy."""
    folder, options = tmp_path_factory.mktemp("clusters"), ("--python-cache", str(CACHE))
    first, file = new_token(), folder / "bootstrap.token"
    write_whole(file, first)
    agents = {
        name: AgentProcess(folder / name, *options, "--executors", executor, "--bootstrap-token", str(file))
        for name, executor in {"staging": "process", "production": "process", "ci": "mock"}.items()
    }
    try:
        for agent in agents.values():
            agent.token = first
            agent.start(wait=False)
        for agent in agents.values():
            agent.wait_ready()
            agent.token = agent.client().post(["tokens"], {"name": "admin", "role": "admin"})["token"]
        yield agents
    finally:
        for agent in agents.values():
            agent.leave()


@pytest.fixture
def user(tmp_path: Path) -> dict[str, str]:
    """The environment of a new user."""
    own = {name: value for name, value in os.environ.items() if not name.startswith(("PRIME_", "XDG_"))}
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return own | {"HOME": str(tmp_path), "PATH": path, "PRIME_PYTHON_CACHE": str(CACHE), "NO_COLOR": "1"}


def debugged(folder: Path, environment: Mapping[str, str], *lines: str) -> tuple[int, str]:
    """The exit code and the screen of `job exec` in a terminal. Each line is typed at a prompt of the debugger."""
    ours, theirs = pty.openpty()
    words = [*PROGRAM, "job", "exec", "export", "--at", "2026-02-02"]
    screen = b""
    with subprocess.Popen(words, cwd=folder, env=environment, stdin=theirs, stdout=theirs, stderr=theirs) as process:
        os.close(theirs)
        with open(ours, "r+b", buffering=0) as terminal, suppress(OSError):  # noqa: PTH123  the other side closes it
            for number, line in enumerate(lines, 1):
                while screen.count(b"(Pdb) ") < number:
                    screen += terminal.read(4096)
                terminal.write(line.encode())
            while piece := terminal.read(4096):
                screen += piece
    return process.returncode, screen.decode()


def test_a_job_goes_from_the_laptop_to_production(clusters: Clusters, user: dict[str, str], tmp_path: Path) -> None:
    data, shop, page = tmp_path / "data", tmp_path / "shop", document("docs/production.md")
    for name, host in (("staging", "https://staging.example.com"), ("production", "https://prime.example.com")):
        (tmp_path / f"{name}.token").write_text(clusters[name].token)
        (tmp_path / f"{name}.token").chmod(0o600)
        page = page.replace(host, clusters[name].url)
    on_laptop, _, deploying = page.replace("/tmp/shop", str(data)).partition("## Deploy it")
    with closing(Shell(tmp_path, user)) as shell:
        follow(on_laptop, shell)

        script = shop / "jobs/export_jobs.py"
        text = script.read_text()
        script.write_text(text.replace("file.write_text", "breakpoint()\n    file.write_text"))
        code, screen = debugged(shop, user, "p file.name\n", "!file = file.with_stem('debugged')\n", "continue\n")
        assert (code, "'2026-02-01.csv'" in screen) == (0, True), screen
        script.write_text(text)

        follow(deploying, shell)
        assert shell.run("prime job run export --environment production --at 2026-03-03 --wait")[0] == 0
    written = {str(file.relative_to(data)) for file in data.rglob("*.csv")}
    laptop = {"laptop/2026-01-04.csv", "laptop/debugged.csv"}
    assert written == {*laptop, "staging/2026-01-04.csv", "production/2026-03-02.csv"}
    for name in ("staging", "production"):
        agent = clusters[name]
        assert agent.client().get(["projects", "shop"])["environment"] == name
        assert len(agent.client().get(["runs"], project="shop")["runs"]) == 1, "`job exec` records nothing"


@pytest.mark.parametrize(("ci", "file"), [("github", GITHUB), ("gitlab", GITLAB)])
def test_ci_plans_as_a_viewer_and_deploys(
    ci: str, file: str, clusters: Clusters, user: dict[str, str], tmp_path: Path
) -> None:
    assert prime("init", ci, "--ci", ci, folder=tmp_path).code == 0
    root, client = tmp_path / ci, clusters["ci"].client()
    (root / "plugins").mkdir()
    (root / "plugins/say.yaml").write_text(PLUGIN)
    variables = {"PRIME_HOST": clusters["ci"].url}
    for name, role in (("PLAN", "viewer"), ("DEPLOY", "user")):
        made = client.post(["tokens"], {"name": f"{ci}-{role}", "grants": [f"{role}@{ci}"]})
        variables[f"PRIME_{name}_TOKEN"] = made["token"]

    def run(job: str, **changed: str) -> int:
        """Run the scripts of a job but the first, which installs prime (see `test_first_ci_run.py`)."""
        return run_scripts(scripts_of(root / file, job, variables | changed)[1:], root, user)

    assert (run("test"), run("plan")) == (0, 0)
    assert (root / "plan.md").read_text().startswith(f"### Plan for `{ci}` in `production`\n\n1 job: 1 new")
    assert run("plan", PRIME_PLAN_TOKEN="") != 0, "only changes are no failure"
    assert run("deploy", PRIME_DEPLOY_TOKEN=variables["PRIME_PLAN_TOKEN"]) == 4
    assert run("deploy", GITHUB_SHA="0f", CI_COMMIT_SHA="0f") == 1, "an older commit"
    assert run("deploy") == 0
    assert client.get(["projects", ci])["environment"] == "production"
    assert [job["name"] for job in client.get(["projects", ci, "jobs"])["jobs"]] == ["hello"]
    assert "say" in [plugin["name"] for plugin in client.get(["projects", ci, "plugins"])["plugins"]]


def test_only_the_deploy_job_names_the_deploy_token_and_forks_get_no_plan(tmp_path: Path) -> None:
    for ci in ("github", "gitlab"):
        assert prime("init", ci, "--ci", ci, folder=tmp_path).code == 0
    github = yaml.safe_load((tmp_path / "github" / GITHUB).read_text())["jobs"]
    gitlab = yaml.safe_load((tmp_path / "gitlab" / GITLAB).read_text())
    for jobs in (github, gitlab):
        assert [name for name, job in jobs.items() if "DEPLOY_TOKEN" in str(job)] == ["deploy"]
        assert jobs["deploy"]["environment"] == "production"
    assert "head.repo.full_name == github.repository" in github["plan"]["if"]
    assert "SOURCE_PROJECT_ID == $CI_MERGE_REQUEST_PROJECT_ID" in gitlab["plan"]["rules"][0]["if"]
