"""An operator uploads a file, reads why it failed, corrects it, and finds the run later."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from prime._contract import DAG_ROLE
from tests.e2e.console.browser import clean_page, cramped, hold
from tests.e2e.console.payments import BAD_SHEET, payments
from tests.e2e.value_jobs import Project

MARKUP = "<img src=x onerror=alert(1)>"
PIXEL = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8DwHwAFBQIAX8jx0gAAAABJRU5ErkJggg=="
REPORT = """\
run_name: "{{ .params.title }}"
artifacts: ["*"]
params:
  title: {}
  ids: {type: integer, multiple: true, default: [1]}
  note: {required: false}
"""
WRITES = f"""
echo '<script>alert(1)</script>' > '{MARKUP}.html'
echo '<svg onload="alert(1)"/>' > chart.svg
echo {PIXEL} | base64 -d > dot.png
(echo 'n;"a;b"'; seq 1500 | sed 's/$/;"say ""hi"" twice"/') > rows.csv
head -c 6000000 < <(yes $(seq -s, 200)) > long.txt
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    with payments(tmp_path_factory.mktemp("payments")) as found:
        yield found


def choose(dialog: Locator, name: str, text: str) -> None:
    dialog.get_by_label("sheet").set_input_files({"name": name, "mimeType": "text/csv", "buffer": text.encode()})


def params_of(project: Project, page: Page) -> dict:
    return project.client.request(f"runs/{page.url.rpartition('/')[2]}")["params"]


def test_an_operator_corrects_an_upload_and_finds_its_run(project: Project, browser: Browser) -> None:
    token = project.client.request("tokens", {"name": "omar", "grants": ["operator@p"]})["token"]
    with clean_page(browser, timezone_id="Asia/Tokyo") as page:
        page.add_init_script(f"sessionStorage.setItem('prime-token', '{token}')")
        page.goto(f"{project.agent.url}/ui/jobs/p/load")
        expect(page.get_by_role("banner")).to_contain_text("operator@p")
        expect(page.get_by_role("navigation").get_by_role("link")).to_have_text(
            ["Overview", "Jobs", "Runs", "Graph", "Cluster"]
        )
        dialog, state = page.get_by_role("dialog"), page.locator("h1 + .state")
        page.get_by_role("button", name="Run now").click()
        expect(dialog.locator(".field > span, legend")).to_have_text(
            ["sheet (required)", "regions (required)", "since (optional)", "Start time"]
        )
        expect(dialog.get_by_role("button", name="Run now")).to_be_disabled()
        choose(dialog, "march.csv", BAD_SHEET.replace("n/a", MARKUP))
        dialog.get_by_label("eu", exact=True).check()
        dialog.get_by_label("since").fill("2026-03-01T09:00")
        upload = hold(page, "**/uploads?*", dialog.get_by_role("button", name="Run now").click)
        expect(dialog.get_by_role("status")).to_contain_text("Uploading march.csv")
        upload.continue_()

        expect(state).to_have_text("Failed")
        first = params_of(project, page)
        assert (first["regions"], first["since"]) == (["eu"], "2026-03-01T09:00:00+09:00")
        expect(page.locator(".why")).to_contain_text("1 of 2 payments are invalid")
        actions = page.get_by_role("group", name="Actions")
        expect(actions.get_by_role("button")).to_have_text(["Run again"])
        page.get_by_role("button", name="Preview errors.csv").click()
        expect(dialog.get_by_role("cell")).to_have_text(["2", f"{MARKUP} is not an amount"])
        with page.expect_download() as download:
            dialog.get_by_role("button", name="Download").click()
        assert download.value.suggested_filename == "errors.csv"
        assert MARKUP in Path(download.value.path()).read_text()

        actions.get_by_role("button", name="Run again").click()
        expect(dialog.get_by_label("Reuse march.csv")).to_be_checked()
        choose(dialog, f"{MARKUP}.csv", BAD_SHEET.replace("n/a", "2400"))
        expect(dialog.get_by_label("Reuse march.csv")).not_to_be_checked()
        dialog.get_by_role("button", name="Run again").click()
        expect(state).to_have_text("Succeeded")
        second = params_of(project, page)
        assert {**second, "sheet": first["sheet"]} == first

        page.goto(f"{project.agent.url}/ui/runs?job=load")
        expect(page.locator(".run-name")).to_have_text([second["sheet"]["name"], "march.csv"])
        page.get_by_label("Param").fill("sheet=may.csv")
        page.get_by_label("Param").press("Enter")
        expect(page.locator(".empty")).to_contain_text("Searched back")
        page.get_by_role("button", name="Remove sheet=may.csv").click()
        page.get_by_label("Param").fill("sheet=march.csv")
        page.get_by_label("Param").press("Enter")
        expect(page.locator(".run-name")).to_have_text(["march.csv"])
        page.reload()
        page.get_by_role("link", name="march.csv").click()
        expect(state).to_have_text("Failed")

        page.set_viewport_size({"width": 360, "height": 700})
        actions.get_by_text("More").click()
        expect(actions.get_by_role("button")).to_have_text(["Run again", "Retry", "Clear", "Mark as succeeded"])
        assert cramped(page) == []
        actions.get_by_role("button", name="Run again").click()  # with the first file
        dialog.get_by_label("eu", exact=True).uncheck()
        expect(dialog.locator(".effect")).to_contain_text("at least one")
        dialog.get_by_label("us", exact=True).check()
        dialog.get_by_role("button", name="Run again").click()
        expect(state).to_have_text("Succeeded")
        assert params_of(project, page) == {**first, "regions": ["us"]}


def test_names_and_contents_stay_text(project: Project, page: Page) -> None:
    project.agent.apply("report", WRITES, extra=REPORT)
    dialog = page.get_by_role("dialog")
    page.goto(f"{project.agent.url}/ui/jobs/p/report#run")
    dialog.get_by_label("title").fill(MARKUP)
    dialog.get_by_label("ids").fill("12345678901234567891\n\n2")
    dialog.get_by_role("button", name="Run now").click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    expect(page.get_by_role("heading", level=1)).to_contain_text(MARKUP)
    assert params_of(project, page) == {"title": MARKUP, "ids": [12345678901234567891, 2]}

    def preview(path: str) -> Locator:
        page.keyboard.press("Escape")
        page.get_by_role("button", name=f"Preview {path}").click()
        expect(dialog.get_by_role("heading")).to_have_text(path)
        return dialog.get_by_role("group", name="Content")

    expect(preview(f"{MARKUP}.html")).to_have_text("<script>alert(1)</script>")
    expect(preview("chart.svg")).to_have_text('<svg onload="alert(1)"/>')
    expect(preview("dot.png").get_by_role("img")).to_have_attribute("width", "1")
    rows = preview("rows.csv").locator("tbody tr")
    expect(rows).to_have_count(1000)
    expect(rows.last.locator("td")).to_have_text(["1000", 'say "hi" twice'])
    assert preview("long.txt").evaluate("one => one.textContent.length") == 5 * 2**20

    page.goto(f"{project.agent.url}/ui/runs?job=report&param=ids=2")
    expect(page.locator(".run-name")).to_have_text([MARKUP])
    expect(page.locator("tbody")).to_contain_text(f"title = {MARKUP}")
    assert page.locator("main img").count() == 0


def test_running_a_dag_again_reuses_its_conf_but_not_its_run_id_or_dates(project: Project, page: Page) -> None:
    as_json = {"type": "json", "default": {}}
    params = {"conf": as_json, "run_id": {"default": ""}, "dates": as_json}
    step = {"task": "shell", "config": {"SCRIPT": "true", DAG_ROLE: "task load"}}
    spec = {"version": 3, "name": "mail", "owner": "me", "params": params, "steps": {"load": step}}
    specs = [{"path": "job.yaml", "yaml": json.dumps(spec)}]
    project.agent.client().post(["projects", "p", "namespaces", "dags", "jobs"], {"specs": specs})
    given = {"conf": {"to": "eu"}, "run_id": "march", "dates": {"logical_date": "2026-03-01T00:00:00Z"}}
    first = project.client.run("mail", params=given)
    page.goto(f"{project.agent.url}/ui/runs/{first}")
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    page.get_by_role("button", name="Run again").click()
    page.get_by_role("dialog").get_by_role("button", name="Run again").click()
    page.wait_for_url(lambda url: first not in url)
    assert params_of(project, page) == {"conf": {"to": "eu"}, "run_id": "", "dates": {}}
