"""The values of functions on a real agent: large, gone and restored, in a store, in `job exec` and in `prime test`."""

from datetime import date

import pandas as pd
import pytest

import prime as package
from agent.client.errors import Refused
from agent.util.value_file import gone_value, header_of
from tests.cli.terminal import prime
from tests.e2e.cluster import cluster
from tests.e2e.value_jobs import Project
from tests.framework.waiting import until
from tests.plugins.attempts import write
from tests.releases.programs import installed

MIB = 1024 * 1024
JOBS = """
def tables(rows: int = 1):
    return [("orders", bytes(rows * 5 * 2**20)), ("items", b"i")]


@prime.step(for_each=tables)
def load(item):
    print("loading", item[0], len(item[1]))
    return item[0], len(item[1])


@prime.job(steps=[tables, load], **KEYS)
def export(load):
    Path("sizes.txt").write_text(repr(load))
    return {"day": date(2025, 3, 1), "file": prime.File("sizes.txt")}


@prime.job(store="file://@ROOT@/bucket", **KEYS)
def frame():
    import pandas

    return pandas.DataFrame({"id": range(200_000), "day": date(2025, 3, 1)}).iloc[::-1]


@prime.job(needs=frame, **KEYS)
def reader(frame):
    return [type(frame).__name__, int(frame["id"].iloc[0]), frame["day"][0] == date(2025, 3, 1)]


@prime.job(steps=[tables], **KEYS)
def skipping(tables):
    raise prime.Skip


@prime.job(needs=skipping, **KEYS)
def after_skip(skipping):
    return [skipping]


@prime.job(**KEYS)
def odd(how: str, token: prime.Secret):
    if how == "exit":
        os._exit(0)
    return {"rows": 3, "more": {"secret": [token], "object": object(), "large": bytes(20 * 2**20)}[how]}
"""
TESTS = """\
version: 1
at: 2025-03-02T00:00:00Z
tests:
  - name: a frame passes
    job: reader
    scope: upstream
    given: {all: real}
    expect: {/python: {outputs: {return_value: [DataFrame, 199999, true]}}}
  - name: the items are those that the test gives
    job: export
    given: {/tables: {outputs: {return_value: [[a, bc]]}}, /load: real}
    expect: {/load.0: {outputs: {return_value: [a, 2]}}}
  - name: nothing is real
    job: export
    expect: {state: success}
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    project = Project(tmp_path_factory.mktemp("values"), JOBS)
    try:
        project.start("--values-max", "16Mi")
        project.apply()
        yield project
    finally:
        project.agent.leave()


def test_large_items_and_a_file_pass_between_steps_and_into_job_exec(shop, capfd, tmp_path, monkeypatch):
    run_id = shop.client.run("export")
    with monkeypatch.context() as patch:
        patch.setattr("tempfile.tempdir", str(tmp_path))  # the caller of `value` owns the copies of files
        value = shop.client.value(run_id)
    assert (value["day"], value["file"].path.read_text()) == (date(2025, 3, 1), "[('orders', 5242880), ('items', 1)]")
    assert shop.client.result(run_id) == {"day": "2025-03-01", "file": "sizes.txt"}
    tables = shop.values(run_id)["tables"]
    assert (tables["type"], tables["length"], tables["place"], tables["gone"]) == ("list[tuple]", 2, "agents", "")
    chosen = ("job", "exec", "export", "--from-run", run_id, "--instance")
    assert '["orders", 5242880]' in shop(*chosen, "load", "--item", "0")
    assert "loading orders 5242880" in capfd.readouterr().out
    assert '["items", 1]' in shop(*chosen, "load.1")
    assert "load.1" in shop(*chosen, "load", code=2)
    assert "sizes.txt" in shop(*chosen, "export")
    assert "--from-run" in shop("job", "exec", "export", "--instance", "export", code=2)


@pytest.mark.system
def test_a_frame_passes_through_a_store_also_in_job_exec_and_a_test(shop):
    shop("job", "run", "reader", "--upstream", "--wait")
    assert shop.client.value(shop.latest("reader")) == ["DataFrame", 199_999, True]
    about = shop.values(frame := shop.latest("frame"))["python"]
    assert (about["place"], about["shape"], about["columns"][0]) == (
        "store",
        [200_000, 2],
        {"name": "id", "type": "int64"},
    )
    expected = pd.DataFrame({"id": range(200_000), "day": date(2025, 3, 1)}).iloc[::-1]
    pd.testing.assert_frame_equal(shop.client.value(frame), expected)
    assert "199999" in shop("job", "exec", "reader", "--from-run", "reader")
    for file in shop.root.parent.glob("bucket/*/*"):
        file.unlink()
    with pytest.raises(package.RunFailed, match="gone from its store"):
        shop.client.value(frame)
    write(shop.root, {"jobs/values.test.yaml": TESTS})
    ran = prime("test", folder=shop.root)
    assert ran.code == 0, ran


def test_a_skipped_last_step_skips_the_run_and_its_reader(shop):
    shop("job", "run", "after_skip", "--upstream", "--wait")
    assert [shop.client.value(shop.latest(job)) for job in ("skipping", "after_skip")] == [None, None]


@pytest.mark.parametrize(
    ("how", "cause"), [("secret", "secret"), ("object", "cannot encode"), ("large", "values-max"), ("exit", "ended")]
)
def test_a_value_that_cannot_be_kept_fails_no_work_and_never_becomes_another(shop, how, cause):
    run_id = shop.client.run("odd", params={"how": how})
    assert shop.agent.wait_final(run_id)["state"] == "success"
    for read in (shop.client.result, shop.client.value):
        with pytest.raises(package.RunFailed, match=cause):
            read(run_id)
    with pytest.raises(Refused) as refused:
        shop.agent.client().get(("runs", run_id, "value"), instance="python")
    assert refused.value.code == "gone"


EXPIRING = """
def note(text):
    with open("@ROOT@/calls", "a") as file:
        print(text, file=file)


@prime.job(**DAILY, **KEYS)
def source():
    note("source")
    return bytes(2 * 2**20)


def doubled(source):
    note("doubled")
    return source * 2


@prime.job(after=source, steps=[doubled], **KEYS)
def target(doubled):
    if not os.path.exists("@ROOT@/mended"):
        raise prime.Fail("not yet")
    note(len(doubled))
"""


def test_a_repair_names_expired_values_and_restores_them_with_stale(tmp_path):
    project = Project(tmp_path, EXPIRING)
    try:
        project.start()
        project.apply()
        project("backfill", "source", "target", "--from", "2025-03-01", "--to", "2025-03-01", "--yes", "--wait", code=1)
        project.agent.stop()
        project.start("--values-keep", "1s")
        until(lambda: not [*(tmp_path / "agent" / "values").iterdir()])
        assert "values-keep" in project.values(project.latest("source"))["python"]["gone"]
        plan = prime("--host", project.agent.url, "repair", "target", "--dry-run", folder=project.root).err
        assert all(text in plan for text in ("of source 2025-03-01", "steps doubled", "values-keep", "--stale")), plan
        assert "running target/target here" in project("job", "exec", "target", "--from-run", "target", code=65)
        (tmp_path / "mended").touch()
        project("run", "retry", "target")
        assert project.agent.wait_final(project.latest("target"))["state"] == "failed"
        logs = project("run", "logs", "target", "--instance", "target")
        assert all(text in logs for text in ("values-keep", "repair --stale")), logs
        project.agent.stop()
        project.start()
        assert "2 runs of 2 jobs" in project("repair", "target", "--stale", "--dry-run")
        project("repair", "target", "--stale", "--yes", "--wait")
        assert (tmp_path / "calls").read_text().split() == [*["source", "doubled"] * 2, str(4 * MIB)]
    finally:
        project.agent.leave()


RELEASED = """
@prime.job(**DAILY, **KEYS)
def source():
    return {"b": (1, 2), "a": None}


@prime.job(after=source, **KEYS)
def target(source):
    return repr(source)
"""


@pytest.mark.system
def test_jobs_and_outputs_from_before_values_work_after_an_upgrade(tmp_path):
    project, days = Project(tmp_path, RELEASED), ("--from", "2025-03-01", "--to", "2025-03-01", "--yes", "--wait")

    def read_after(*jobs):
        project("backfill", *jobs, "--again", *days)
        return project.client.value(project.latest("target"))

    try:
        project.start(prefix=installed("0.22.0", tmp_path / "packages").prefix())
        project.apply()
        refused = prime("--host", project.agent.url, "job", "apply", folder=project.root)
        assert (refused.code, "agent_too_old" in refused.err) == (4, True), refused
        project("backfill", "source", "target", *days)
        project.agent.stop()
        project.start()
        stored = project.client.value(project.latest("target"))
        assert stored == "{'a': None, 'b': [1, 2]}"
        assert read_after("target") == stored
        assert read_after("source", "target") == "{'b': [1, 2], 'a': None}"
        project("job", "apply", "--accept-defaults")
        assert read_after("target") == "{'b': [1, 2], 'a': None}"
        assert read_after("source", "target") == "{'b': (1, 2), 'a': None}"
    finally:
        project.agent.leave()


EPHEMERAL = """
PLACE = {"metadata": {"scheduler": {"constraints": {"kind": "spot"}}}}


@prime.job(**KEYS, **PLACE)
def source():
    return bytes(range(256)) * 40_000


@prime.job(needs=source, **KEYS, **PLACE)
def target(source):
    return len(source)
"""


@pytest.mark.system
def test_a_large_value_outlives_the_ephemeral_agent_that_has_made_it(tmp_path):
    with cluster(tmp_path) as three:
        spot = three.newcomer("spot")
        spot.options += ("--ephemeral", "--labels", "kind=spot")
        spot.start()
        project = Project(tmp_path, EPHEMERAL)
        project.agent = three.members[0]
        project("job", "apply")
        project("job", "run", "target", "--upstream", "--wait")
        assert project.client.value(project.latest("target")) == 10_240_000
        source = project.latest("source")
        spot.kill()
        project.agent = three.leader()
        three.others(project.agent, spot)[0].kill()
        assert project.client.value(source) == bytes(range(256)) * 40_000


def test_a_gone_value_suggests_a_repair_only_between_ticks():
    def cure(**kinds):
        return header_of(gone_value("it has expired", "a", **kinds)).gone

    assert "prime repair --stale" in cure(of_tick=True, for_tick=True)
    assert "prime backfill" in cure(of_tick=True, for_tick=False)
    assert "prime job run" in cure(of_tick=False, for_tick=False)
