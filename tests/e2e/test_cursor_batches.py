"""A job with state never moves past a batch that its consumer cannot get."""

import pytest

from tests.e2e.value_jobs import Project

pytestmark = [pytest.mark.e2e, pytest.mark.system]

JOBS = """
ROOT = Path("@ROOT@")
ONCE = {"cron": "@daily", "start": "2025-03-01", "schedule": {"end_date": "2025-03-02T12:00:00Z"}}


def batch(state):
    state["last"] += 1
    return object() if (ROOT / "odd").exists() else bytes(3 * 2**20)


@prime.job(state={"last": 0}, **ONCE, **KEYS)
def fetch(state: prime.State):
    return batch(state)


@prime.job(state={"last": 0}, **ONCE, **KEYS)
def alone(state: prime.State):
    return batch(state)


@prime.job(after=fetch, **KEYS)
def store(fetch):
    assert not (ROOT / "down").exists()
    return len(fetch)


@prime.job(**KEYS)
def export():
    return bytes(3 * 2**20)
"""


@pytest.fixture
def shop(tmp_path):
    project = Project(tmp_path, JOBS)
    try:
        project.start("--values-max", "5Mi")
        project.apply()
        yield project
    finally:
        project.agent.leave()


def first_load(shop, *jobs, code=0):
    return shop("backfill", *jobs, "--from", "2025-03-01", "--to", "2025-03-02", "--yes", "--wait", code=code)


def cursor(shop, job):
    return shop.client.request(f"projects/p/jobs/{job}/state")["value"]["last"]


def test_a_value_that_cannot_be_stored_fails_the_job_only_if_it_has_a_consumer(shop, tmp_path):
    (tmp_path / "odd").touch()
    first_load(shop, "alone")
    first_load(shop, "fetch", "store", code=1)
    assert (cursor(shop, "alone"), cursor(shop, "fetch")) == (1, 0)
    assert "cannot encode" in shop("run", "show", shop.latest("fetch"))

    (tmp_path / "odd").unlink()
    shop("repair", "--yes", "--wait")
    assert (cursor(shop, "fetch"), shop.client.value(shop.latest("store"))) == (1, 3 * 2**20)


@pytest.mark.parametrize("release", [("repair", "--yes", "--wait"), ("problems", "dismiss", "store", "--reason", "no")])
def test_an_unread_batch_is_not_evicted_until_it_is_read_or_dismissed(shop, tmp_path, release):
    def export():
        shop("job", "run", "export", "--wait")
        return shop.values(shop.latest("export"))["python"]["gone"]

    (tmp_path / "down").touch()
    first_load(shop, "fetch", "store", code=1)
    assert "no room" in export()

    (tmp_path / "down").unlink()
    shop(*release)
    assert not export()
