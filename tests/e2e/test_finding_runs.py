"""The CLI and the Python client name and find on-demand runs."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cli.server import says, serving
from tests.cli.terminal import on_terminal, prime
from tests.e2e.value_jobs import Project
from tests.framework.waiting import until

JOBS = """
@prime.job(run_name="for {{ .params.customer }}", **KEYS)
def load(customer: str, rows: int = 5):
    if customer == "globex":
        raise prime.Fail("globex has no contract")


@prime.job(**KEYS)
def plain(customer: str = "a b"):
    pass


@prime.job(partitions=["eu", "us"], **KEYS)
def regional(partition):
    pass


def draft():
    return 122


@prime.job(steps=[draft], approval={"text": "Publish?"}, **KEYS)
def publish(draft):
    return {"published": draft}
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    found = Project(tmp_path_factory.mktemp("finding"), JOBS)
    found.start()
    try:
        found.apply()
        yield found
    finally:
        found.agent.leave()


def test_runs_are_told_apart_and_found_by_their_params(project: Project) -> None:
    assert "globex has no contract" in project("job", "run", "load", "--param", "customer=globex", "--wait", code=1)
    project("job", "run", "load", "--param", "customer=acme", "--wait")
    project("job", "run", "plain", "--wait")

    head, row = project("run", "list", "load", "--param", "customer=globex", "--param", "rows=5").splitlines()
    assert (head.split()[-1], row.endswith("for globex")) == ("NAME", True)
    assert "NAME" not in project("run", "list") + project("run", "list", "plain")
    shown = on_terminal("--host", project.agent.url, "run", "list", "-o", "wide", folder=project.root)
    assert ("for acme" in shown, 'customer="a b"' in shown) == (True, True)
    assert "customer" in project("run", "list", "load", "--param", "custmer=acme", code=4)
    project("run", "list", "--param", "customer=acme", code=2)

    assert [run["name"] for run in project.client.runs("load", params={"rows": 5})] == ["for acme", "for globex"]
    assert [run["name"] for run in project.client.runs("load", state="failed")] == ["for globex"]
    assert project.client.runs("load", params={"customer": "initech"}) == []


def test_the_project_option_works_outside_the_folder(project: Project, tmp_path) -> None:
    def outside(*words: str) -> int:
        return prime("--host", project.agent.url, *words, folder=tmp_path).code

    run = project.client.run("publish")
    until(lambda: project.client.request("approvals")["approvals"], "the run asks")
    assert outside("run", "approve", "publish", "-p", "other") == 4
    assert outside("run", "approve", "publish", "-p", "p") == 0
    for command in ("wait", "show", "logs", "outputs"):
        assert (outside("run", command, "publish", "-p", "p"), outside("run", command, run, "-p", "p")) == (0, 0)
    assert project.client.request(f"runs/{run}/result") == {"published": 122}
    assert project("open", "regional", "--print").endswith("/ui/jobs/p/regional\n")


@pytest.mark.parametrize("limited_by", ["request", "retention", "gap"])
def test_an_empty_search_reports_its_reach_on_stderr(limited_by: str) -> None:
    searched = {"since": "2026-03-01T10:00:00.250000Z", "limited_by": limited_by}
    page = {"runs": [], "next_cursor": None, "unchecked": 0, "notes": [], "searched": searched}
    with serving(says(page), says({})) as server:
        done = prime("--host", server.url, "run", "list", "p/load", "--param", "x=1", "-o", "json")
    assert done.json() == page
    assert searched["since"] in done.err


@pytest.mark.parametrize(
    ("wanted", "status", "shown"),
    [
        ("event.path=a.csv", {"waiting": 0}, {"/in/*.csv"}),
        ("event.path=a.csv", {"waiting": 17}, {"/in/*.csv", "17"}),
        ("event.path=a.csv", {"state": "failing"}, {"failing"}),
        ("event.name=a.csv", {"waiting": 17}, {"event.path="}),
        ("event.id=1", {}, set()),
    ],
)
def test_an_empty_search_says_why_an_event_may_have_no_run(wanted: str, status: dict, shown: set[str]) -> None:
    page = {"runs": [], "next_cursor": None, "unchecked": 0, "notes": [], "named": False, "searched": None}
    watcher = {"job": "load", "source": "/in/*.csv", "state": "watching", "waiting": None} | status
    with serving(says(page), says({}), says({"watchers": [watcher]}), says({"former_names": []})) as server:
        done = prime("--host", server.url, "run", "list", "p/load", "--param", wanted)
    assert done.code == 0
    assert {text for text in ("/in/*.csv", "17", "failing", "event.path=") if text in done.err} == shown


def test_a_search_follows_the_cursor_past_empty_pages() -> None:
    def page(cursor: str | None, *ids: str) -> dict:
        return {"runs": [{"id": one} for one in ids], "next_cursor": cursor, "unchecked": 1, "notes": []}

    with serving(says(page("one")), says(page("two", "a")), says(page("three", "b"))) as server:
        done = prime("--host", server.url, "run", "list", "p/load", "--param", "x=1", "-L", "2", "-o", "json")
    assert done.json() == page("three", "a", "b") | {"unchecked": 3}
    assert all(part in server.asked[2].path for part in ("cursor=two", "limit=1", "param=x%3D1"))
