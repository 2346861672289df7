"""The cluster page shows reserved memory."""

from playwright.sync_api import expect


def test_the_cluster_page_shows_how_much_memory_is_reserved(page, start_agent):
    agent = start_agent("sized", "--executors", "process", "--task-memory", "28Gi")
    agent.apply("train", "sleep 600", extra="metadata: {resource: {request: {memory: 12Gi}}}\n")
    run = agent.submit("train")
    agent.wait_state(run, "shell", ["running"])
    page.goto(f"{agent.url}/ui/cluster")
    expect(page.get_by_role("columnheader", name="Reserved memory")).to_be_visible()
    expect(page.get_by_role("cell", name="12 GiB of 28 GiB")).to_be_visible()
    page.close()  # before its agent
    agent.client().post(f"/api/v1/runs/{run}/cancel", {})
    agent.wait_state(run, "shell", ["cancelled"])
