"""Users' values in the console: the items of a `for_each`, and integers that a JavaScript number cannot hold."""

from __future__ import annotations

import json
from pathlib import Path

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped

BIG = 1234567890123456789
OUTPUTS = '> "$JOB_DIR/out/outputs.json"'
PARAMS = """\
params:
  id: {type: integer, default: 9007199254740993}
  typed: {type: integer}
  amount: {type: number, default: 1}
  share: {type: number, default: 1}
  lines: {type: string, default: "DE\\nFR"}
"""


def test_a_failed_item_is_named_opened_found_and_cleared(agent: AgentProcess, page: Page) -> None:
    values = [f"shop-{number}" for number in range(14)]
    values[12] = "<b>Italy</b>"
    script = "echo 'loading {{ .item }}'; case '{{ .item }}' in *Italy*) echo file is missing; exit 3;; esac\n"
    script += f"""echo '{{"of": "{{{{ .item }}}}"}}' {OUTPUTS}"""
    agent.apply("shops", script, extra=f"  for_each: {{values: {json.dumps(values)}}}\n")
    run = agent.wait_final(agent.submit("shops"))["id"]
    page.goto(f"{agent.url}/ui/")
    expect(page.locator(".attention")).to_contain_text("for <b>Italy</b>: exit code 3: file is missing")
    page.goto(f"{agent.url}/ui/jobs/p/shops")
    expect(page.locator(".grid tbody tr")).to_have_count(1)
    page.locator(".grid tbody a").click()
    log, lines, italy = page.get_by_role("log"), page.locator(".timeline .line"), "shell.12 (<b>Italy</b>)"
    expect(log).to_contain_text("file is missing")
    expect(lines).to_have_count(11)
    expect(lines.nth(1)).to_contain_text("<b>Italy</b>")
    page.get_by_label("Find an item").fill("SHOP-13")
    lines.filter(has_text="shop-13").click()
    expect(log).to_contain_text("loading shop-13")
    page.get_by_text("Outputs", exact=True).click()
    expect(page.get_by_role("tabpanel").locator("h3").first).to_have_text("shell.13 (shop-13)")
    page.locator(".why").get_by_role("button", name=italy).click()
    expect(log).to_contain_text("file is missing")
    page.set_viewport_size({"width": 360, "height": 900})
    assert cramped(page) == []
    page.get_by_role("group", name="Actions").get_by_text("More").click()
    page.get_by_role("button", name="Clear").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.locator(".effect")).to_contain_text("Reruns shell and 14 items")
    dialog.get_by_label("shell.1 (shop-1)").check()
    expect(dialog.locator(".effect")).to_contain_text("Reruns shell and shell.1 (shop-1)")
    dialog.get_by_role("button", name="Clear").click()
    expect(dialog).to_be_hidden()
    again = [one["name"] for one in agent.wait_final(run)["instances"][1:] if len(one["attempts"]) > 1]
    assert again == ["shell.1"]


def test_integers_keep_their_digits_from_the_dialog_to_the_page(agent: AgentProcess, page: Page) -> None:
    script = f"""echo '{{"id": {BIG}, "ids": [-{BIG}], "text": "a: {BIG}"}}' {OUTPUTS}"""
    agent.apply("ids", script, extra=PARAMS)
    page.goto(f"{agent.url}/ui/jobs/p/ids")
    page.get_by_role("button", name="Run now").click()
    dialog = page.get_by_role("dialog")
    for name, text in {"typed": f"-{BIG}", "amount": str(BIG), "share": "2.5"}.items():
        dialog.get_by_label(name).fill(text)
    expect(dialog).to_contain_text(f"typed = -{BIG}")
    dialog.get_by_role("button", name="Run now").click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    sent = agent.client().get(f"/api/v1/runs/{page.url.rpartition('/')[2]}")["params"]
    assert sent == {"id": 2**53 + 1, "typed": -BIG, "amount": BIG, "share": 2.5, "lines": "DE\nFR"}
    expect(page.locator(".facts")).to_contain_text(f"typed = -{BIG}")
    page.get_by_text("Outputs", exact=True).click()
    shown = json.loads(page.get_by_role("tabpanel").locator("pre").inner_text())
    assert shown == {"id": BIG, "ids": [-BIG], "text": f"a: {BIG}"}


def test_an_item_keeps_its_digits_and_open_outputs_follow_the_run(agent: AgentProcess, page: Page) -> None:
    ready = agent.data_dir.parent / "ready"
    script = f"""[ -e {ready} ] || exit 1; echo '{{"rows": 7}}' {OUTPUTS}"""
    agent.apply("accounts", script, extra=f"  for_each: {{values: [{BIG}]}}\n")
    run = agent.wait_final(agent.submit("accounts"))["id"]
    page.goto(f"{agent.url}/ui/runs/{run}")
    expect(page.locator(".why")).to_contain_text(f"shell.0 ({BIG})")
    page.get_by_role("tab", name="Outputs").click()
    outputs = page.get_by_role("tabpanel")
    expect(outputs).to_contain_text("None")
    ready.touch()
    page.get_by_role("button", name="Retry").click()
    page.get_by_role("dialog").get_by_role("button", name="Retry").click()
    expect(outputs).to_contain_text('"rows": 7')
    expect(page.get_by_label("Instance and attempt")).to_have_value("shell.0/2")


def test_json_is_read_and_written_exactly_without_the_help_of_newer_browsers(agent: AgentProcess, page: Page) -> None:
    values = [
        BIG,
        [2**53 - 1, 2**53, -(2**53) - 1, 10**40, 0.1234567890123456, 1.5e300, None, True],
        {f'"{BIG}': f'\\", {BIG}', "\\": BIG, "__proto__": {"a": [[BIG]]}},
    ]
    page.add_init_script("""
      const parse = JSON.parse;
      JSON.parse = (text, revive) => parse(text, revive && ((key, value) => revive(key, value)));
      delete JSON.rawJSON;
    """)
    page.goto(f"{agent.url}/ui/cluster")
    again = "(texts) => import('/ui/js/json.js').then((json) => texts.map((text) => json.stringify(json.parse(text))))"
    assert [json.loads(text) for text in page.evaluate(again, [json.dumps(value) for value in values])] == values


def test_a_failed_item_whose_value_has_left_the_list_is_no_failure(
    agent: AgentProcess, page: Page, tmp_path: Path
) -> None:
    files = tmp_path / "files"
    files.write_text('{"files": ["good", "bad"]}')
    extra = '  for_each: {values: "{{ .tasks.list.outputs.files }}"}\nhooks:\n'
    extra += f"  - {{name: shell, instance: list, hooktype: pre, config: {{SCRIPT: 'cat {files} {OUTPUTS}'}}}}\n"
    agent.apply("files", "echo loads {{ .item }}; test {{ .item }} = good", extra=extra)
    run = agent.wait_final(agent.submit("files"))["id"]
    files.write_text('{"files": ["good"]}')
    agent.client().post(f"/api/v1/runs/{run}/clear", {"instances": ["list"]})
    agent.wait_final(run)
    agent.client().post(f"/api/v1/runs/{run}/clear", {"instances": ["shell.0"]})
    assert agent.wait_final(run)["state"] == "success"
    page.goto(f"{agent.url}/ui/runs/{run}")
    expect(page.get_by_role("log")).to_contain_text("loads good")
    expect(page.locator(".timeline")).to_contain_text("bad, dropped")
    expect(page.locator(".why").get_by_role("button", name="shell.1")).to_have_count(0)
