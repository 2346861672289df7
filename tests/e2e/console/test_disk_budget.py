"""The cluster page shows the disk budget."""

from playwright.sync_api import expect


def test_the_cluster_page_shows_what_each_namespace_stores_and_what_was_evicted(page, start_agent):
    agent = start_agent("small", "--executors", "process", "--values-max", "7Mi")
    agent.apply("report", "head -c 3M /dev/zero > report.bin", extra="artifacts: [report.bin]\n")
    for _ in range(2):
        agent.wait_final(agent.submit("report"))
    page.goto(f"{agent.url}/ui/cluster")
    budget = page.get_by_role("region", name="Disk budget")
    expect(budget.get_by_role("row", name="43% 86% 0% 1 artifact")).to_be_visible()
    expect(budget.get_by_role("row", name="p/n 0 0 3.0 MiB 0")).to_be_visible()
    page.close()  # before its agent
