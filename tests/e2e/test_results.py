"""What an application gets from a run on three agents: its result, the cause of its failure, and its children."""

import asyncio
import json

import pytest
import urllib3
from yarl import URL

import prime as package
from tests.e2e.cluster import cluster
from tests.e2e.value_jobs import Project
from tests.framework.head_requests import body_after_head
from tests.framework.waiting import until

JOBS = """
import atexit, logging, sys, time


@prime.job(**KEYS)
def file(name: str, size: int):
    Path(name).write_bytes(bytes(range(250)) * (size // 250))
    return prime.File(name)


@prime.job(**KEYS)
def value(kind: str):
    return {"day": {"day": date(2025, 3, 1)}, "none": None, "large": ["ab"] * 1_000_000, "bytes": [b"a"]}[kind]


def numbers():
    return [1, 2]


@prime.step(for_each=numbers)
def doubled(item):
    return item * 2


@prime.job(steps=[numbers, doubled], **KEYS)
def total(doubled):
    return sum(doubled)


@prime.job(partitions=["acme", "zeta"], **DAILY, **KEYS)
def keyed(partition):
    return "loaded"


@prime.job(batch_size=2, **{**DAILY, "schedule": {"end_date": "2025-03-03T12:00:00Z"}}, **KEYS)
def batched(run):
    return len(run.days)


@prime.job(**KEYS)
def failing(how: str, token: prime.Secret):
    if how == "secret":
        raise ValueError("x" * 170 + token + "\\n" + "y" * 200)
    if how == "fail":
        atexit.register(print, "goodbye", file=sys.stderr)
        raise prime.Fail("unknown customer")
    try:
        raise KeyError("amount")
    except KeyError:
        logging.exception("cannot load")
        sys.exit(1)
    finally:
        logging.info("closing the connection")


@prime.job(timeout="5s", **KEYS)
def hanging():
    try:
        raise KeyError("amount")
    except KeyError:
        logging.exception("cannot load")
    time.sleep(600)


@prime.job(api=True, **KEYS)
def asking():
    client = prime.Client()
    run = client.run("failing", params={"how": "fail"})
    try:
        client.result(run)
    except prime.RunFailed as failure:
        return [failure.error, failure.run, client.request(f"runs/{run}")]


@prime.job(api=True, **KEYS)
def nested(depth: int):
    if depth:
        prime.Client().run("nested" if depth > 1 else "leaf", params={"depth": depth - 1} if depth > 1 else {})
    time.sleep(600)


@prime.job(**KEYS)
def leaf():
    time.sleep(600)
"""


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    with cluster(tmp_path_factory.mktemp("three")) as agents:
        yield agents


@pytest.fixture(scope="module")
def shop(three, tmp_path_factory):
    project = Project(tmp_path_factory.mktemp("results"), JOBS)
    project.agent = three.members[0]
    project.apply()
    return project


def finished(shop, job, **params):
    run = shop.client.run(job, params=params)
    until(lambda: shop.client.request(f"runs/{run}/wait?timeout=5")["run"]["finished_at"], "the run has ended")
    return run


def get(agent, run, route="result", token="", headers=(), **query):
    headers = dict(headers) | ({"Authorization": f"Bearer {token}"} if token else {})
    url = f"{agent.url}/api/v1/runs/{run}/{route}"
    return urllib3.request("GET", url, fields={"consistent": "true", **query}, headers=headers, retries=False)


@pytest.mark.parametrize("size", [0, 250, 9_000_000])
def test_every_agent_sends_a_file_as_an_attachment_whatever_its_name(three, shop, size):
    run = finished(shop, "file", name='ü";\r\nSet-Cookie: a=b\\.html', size=size)
    for agent in three.members:
        response = get(agent, run)
        assert response.data == bytes(range(250)) * (size // 250)
        assert response.headers["Content-Length"] == str(size)
        assert response.headers["Content-Type"] == "application/octet-stream"
        assert response.headers["Content-Disposition"] == (
            'attachment; filename="_____Set-Cookie_ a_b_.html"; '
            "filename*=UTF-8''%C3%BC_%3B__Set-Cookie%3A%20a%3Db_.html"
        )


@pytest.mark.parametrize("size", [250, 9_000_000])
def test_a_download_is_resumed_on_another_agent(three, shop, size):
    run = finished(shop, "file", name="orders.bin", size=size)
    for route, query in {"result": {}, "value": {"instance": "python"}}.items():
        whole = get(three.members[0], run, route, **query)
        cut = size * 2 // 3
        headers = {"Range": f"bytes={cut}-", "If-Range": whole.headers["ETag"]}
        rest = get(three.members[1], run, route, headers=headers, **query)
        assert (rest.status, rest.data) == (206, whole.data[cut:])
        assert asyncio.run(body_after_head(URL(f"{shop.agent.url}/api/v1/runs/{run}/{route}").with_query(query))) == b""


def test_values_are_plain_json_unless_that_would_lose_their_data(three, shop):
    agent = three.members[1]
    for kind, expected in {"day": {"day": "2025-03-01"}, "none": None, "large": ["ab"] * 1_000_000}.items():
        assert get(agent, finished(shop, "value", kind=kind)).json() == expected
    assert get(agent, finished(shop, "value", kind="bytes")).json()["code"] == "not_json"


def test_the_last_step_gives_the_result_and_other_steps_and_items_are_named(three, shop):
    agent, run = three.members[2], finished(shop, "total")
    assert get(agent, run).json() == 6
    assert get(agent, run, instance="doubled.1").json() == 4
    assert get(agent, run, instance="doubled").json()["code"] == "several_results"
    assert get(agent, run, instance="other").status == 404
    assert get(agent, finished(shop, "keyed.acme")).json() == "loaded"


def test_only_the_run_that_executed_a_batch_has_its_result(shop):
    shop("backfill", "batched", "--from", "2025-03-01", "--to", "2025-03-02", "--yes", "--wait")
    runs = [one for one in shop.client.request("runs?job=batched")["runs"] if one["batch"]]
    found = {one["id"] == one["batch"]: get(shop.agent, one["id"]).json() for one in runs}
    assert (found[True], found[False]["code"]) == (2, "no_value")


@pytest.mark.parametrize(("how", "error"), [("fail", "unknown customer"), ("exit", "KeyError: 'amount'")])
def test_the_exception_of_a_function_is_its_cause_whatever_it_prints_later(three, shop, how, error):
    run = finished(shop, "failing", how=how)
    with pytest.raises(package.RunFailed) as raised:
        shop.client.result(run)
    assert raised.value.error == error
    for agent in three.members:
        assert [get(agent, run, route).json()["error"] for route in ("wait", "explain")] == [error, error]
    assert error in shop("run", "show", run)
    assert get(shop.agent, run).json()["code"] == "no_value"


def test_a_timeout_is_its_own_cause(shop):
    error = shop.client.request(f"runs/{finished(shop, 'hanging')}/wait")["error"]
    assert "time" in error
    assert "amount" not in error


def test_an_error_is_masked_before_it_is_shortened(shop):
    error = get(shop.agent, finished(shop, "failing", how="secret"), "wait").json()["error"]
    assert error.startswith("ValueError: " + "x" * 170 + "*** y")


def test_neither_a_task_nor_another_team_learns_an_error_or_a_result(shop):
    seen = shop.client.result(finished(shop, "asking"))
    assert seen[0] is None
    assert "unknown customer" not in json.dumps(seen)
    failed, succeeded = seen[1]["id"], finished(shop, "value", kind="day")
    for name, status in {"n": 200, "other": 404}.items():
        token = shop.client.request("tokens", {"name": name, "grants": [f"viewer@p/{name}"]})["token"]
        assert get(shop.agent, succeeded, token=token).status == status
        assert (b"unknown customer" in get(shop.agent, failed, "wait", token).data) == (status == 200)


def test_a_cancel_lists_the_children_and_stops_them_only_on_request(shop):
    parent = shop.client.run("nested", params={"depth": 2})
    leaf = until(lambda: shop.client.request("runs?job=leaf")["runs"], "the grandchild exists")[0]["id"]
    (child,) = (one["id"] for one in shop.client.request(f"runs/{parent}")["children"])
    assert child in shop("run", "show", parent)
    assert child in shop("run", "cancel", parent)
    until(lambda: shop.client.request(f"runs/{parent}")["run"]["finished_at"], "the parent has ended")
    assert shop.client.request(f"runs/{child}")["run"]["cancelled_by"] is None
    cancelled = json.loads(shop("run", "cancel", parent, "--children", "-o", "json"))["runs"]
    assert [one["id"] for one in cancelled if one["cancelled_by"]] == [child, leaf]
