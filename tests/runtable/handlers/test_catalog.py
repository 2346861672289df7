"""Projects, plugins, jobs, secrets: what users apply."""

from __future__ import annotations

import pytest

from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.apply import REFUSALS, apply
from agent.runtable.handlers.catalog import TOKENS_MAX
from agent.runtable.levels import NEWEST
from agent.runtable.rows.agent_rows import Agent, LeaseTerms
from agent.runtable.rows.audit import CHANGES_MAX, Audit, By
from agent.runtable.rows.catalog_rows import Job, Namespace, Plugin, Role, Secret
from agent.runtable.rows.grant_rows import Token
from agent.runtable.rows.model import Limits
from agent.runtable.table import Table
from tests.runtable.builders import START_MS, Driver

JOB = Job("n", "hash", "me", "", "", "bq2bq", START_MS)


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def test_a_cluster_is_founded_once(driver: Driver) -> None:
    assert driver.say(c.Found(START_MS, "c2", 2)).code == "exists"
    assert driver.table.rows.cluster == "c1"


def test_a_project_keeps_what_was_not_named(driver: Driver) -> None:
    driver.say(c.PutProject(START_MS, "p", {"a": "1"}, {"v": "1"}, {}, {"n": Namespace({"x": "1"})}))
    driver.say(c.PutProject(START_MS, "p", None, {"v": "2"}, None, {"m": Namespace()}))
    project = driver.table.rows.projects["p"]
    assert (project.config, project.variables) == ({"a": "1"}, {"v": "2"})
    assert set(project.namespaces) == {"n", "m"}


def test_a_project_takes_its_first_environment_and_another_only_by_a_switch(driver: Driver) -> None:
    def put(environment: str | None, *, switch: bool = False) -> tuple[str, str | None, str]:
        values = {"for": str(environment)}
        code = driver.say(c.PutProject(START_MS, "p", variables=values, environment=environment, switch=switch)).code
        rows = Table.load([driver.table.dump()]).rows
        return code, rows.environments.get("p"), rows.projects["p"].variables["for"]

    assert put("") == ("ok", None, "")
    assert put("staging") == put("staging") == ("ok", "staging", "staging")
    assert put("dev") == put("") == ("other_environment", "staging", "staging")
    assert put(None) == ("ok", "staging", "None")
    assert put("dev", switch=True) == ("ok", "dev", "dev")
    assert put("", switch=True) == ("ok", None, "")


def test_jobs_are_put_all_or_none_and_make_their_namespace(driver: Driver) -> None:
    assert driver.say(c.PutJobs(START_MS, "nowhere", {"j": JOB})).code == "unknown_project"
    assert driver.say(c.PutJobs(START_MS, "p", {"j": JOB, "k": JOB})).ok
    assert set(driver.table.rows.projects["p"].namespaces) == {"n"}
    moved = Job("m", "hash", "me", "", "", "bq2bq", START_MS)
    assert driver.say(c.PutJobs(START_MS, "p", {"l": JOB, "j": moved})).code == "exists"
    assert set(driver.table.rows.jobs["p"]) == {"j", "k"}
    assert driver.say(c.DeleteJob(START_MS, "p", "m", "j")).code == "unknown_job"
    assert driver.say(c.DeleteJob(START_MS, "p", "n", "j")).ok
    assert driver.say(c.DeleteJob(START_MS, "p", "n", "j")).code == "unknown_job"


def test_a_full_table_takes_no_jobs_p12(driver: Driver) -> None:
    driver.say(c.SetLimits(START_MS, Limits(bytes_max=1)))
    assert driver.say(c.PutJobs(START_MS, "p", {"j": JOB})).code == "table_full"
    assert not driver.table.rows.jobs


def test_plugins_and_secrets_belong_to_a_project(driver: Driver) -> None:
    assert driver.say(c.PutPlugins(START_MS, "q", {"x": Plugin("yaml", START_MS)})).code == "unknown_project"
    assert driver.say(c.PutPlugins(START_MS, "p", {"x": Plugin("yaml", START_MS)})).ok
    secret = Secret(b"cipher", START_MS)
    assert driver.say(c.PutSecret(START_MS, "q", "", "KEY", secret)).code == "unknown_project"
    assert driver.say(c.PutSecret(START_MS, "p", "", "KEY", secret)).ok
    copy = Table.load([driver.table.dump()])
    assert copy.bytes_used == driver.table.bytes_used
    assert driver.say(c.DeleteSecret(START_MS, "p", "n", "KEY")).code == "unknown_secret"
    assert driver.say(c.DeleteSecret(START_MS, "p", "", "KEY")).ok
    assert driver.table.rows.secrets == {}


def test_a_full_table_accepts_no_secret(driver: Driver) -> None:
    driver.say(c.SetLimits(START_MS, Limits(bytes_max=1)))
    assert driver.say(c.PutSecret(START_MS, "p", "", "KEY", Secret(b"cipher", START_MS))).code == "table_full"
    assert driver.table.rows.secrets == {}


def test_a_secret_is_encrypted_anew_only_in_the_place_of_what_was_read(driver: Driver) -> None:
    driver.say(c.PutSecret(START_MS, "p", "n", "KEY", Secret(b"old key", START_MS)))
    anew = c.ResealSecret(START_MS, "p/n/KEY", b"old key", b"new key!")
    assert driver.say(anew).ok
    assert driver.table.rows.secrets == {"p/n/KEY": Secret(b"new key!", START_MS)}
    assert Table.load([driver.table.dump()]).bytes_used == driver.table.bytes_used
    assert driver.say(anew).code == "stale"  # somebody has set it meanwhile
    driver.say(c.DeleteSecret(START_MS, "p", "n", "KEY"))
    assert driver.say(anew).code == "stale"
    assert driver.table.rows.secrets == {}
    driver.say(c.PutSecret(START_MS, "p", "n", "a/b", Secret(b"old key", START_MS)))  # as no agent would say it
    assert driver.say(c.ResealSecret(START_MS, "p/n/a/b", b"old key", b"new key!")).ok


def test_a_token_has_a_name_of_its_own_until_it_is_deleted_p8(driver: Driver) -> None:
    token, other = (Token(role, "digest", "last", START_MS, "me") for role in (Role.ADMIN, Role.VIEWER))
    assert driver.say(c.PutToken(START_MS, "ci", token)).ok
    assert driver.say(c.PutToken(START_MS, "ci", other)).code == "exists"
    assert driver.table.rows.tokens == {"ci": token}
    copy = Table.load([driver.table.dump()])
    assert (copy.rows.tokens, copy.bytes_used) == ({"ci": token}, driver.table.bytes_used)
    assert driver.say(c.DeleteToken(START_MS, "cd")).code == "unknown_token"
    assert driver.say(c.DeleteToken(START_MS, "ci")).ok
    assert driver.say(c.PutToken(START_MS, "ci", other)).ok


def test_there_are_so_many_tokens_and_no_more_also_in_a_full_table_p12(driver: Driver) -> None:
    driver.say(c.SetLimits(START_MS, Limits(bytes_max=1)))
    token = Token(Role.USER, "digest", "last", START_MS, "me", START_MS)
    for number in range(TOKENS_MAX):
        assert driver.say(c.PutToken(START_MS, f"t{number}", token)).ok
    assert driver.say(c.PutToken(START_MS, "one more", token)).code == "too_many_tokens"


def test_limits_that_are_named_change_the_others_stay_and_who_did_it_is_kept(driver: Driver) -> None:
    meant, who = ("held_max", "runs_max"), By("anna", "a1", "10.0.0.1")
    assert driver.say(c.SetLimits(START_MS, Limits(held_max=7, runs_max=50_000, agents_max=3), meant, who)).ok
    assert driver.table.rows.limits == Limits(held_max=7, runs_max=50_000, mask_secrets=True)
    assert driver.table.rows.changes == (Audit(START_MS, "anna", "a1", "limits: held_max 1000 -> 7", "10.0.0.1"),)
    assert driver.say(c.SetLimits(START_MS, Limits(), (), who)).ok
    assert driver.say(c.SetLimits(START_MS, Limits(), ("nothing",), who)).code == "invalid"
    assert (driver.table.rows.limits.held_max, len(driver.table.rows.changes)) == (7, 1)
    for number in range(CHANGES_MAX + 1):
        driver.say(c.SetLimits(START_MS, Limits(held_max=number), by=who))
    driver.say(c.SetLimits(START_MS, Limits(held_max=8)))
    copy = Table.load([driver.table.dump()])
    assert (copy.rows.limits.held_max, len(copy.rows.changes)) == (8, CHANGES_MAX)


def test_who_has_changed_what_is_kept_and_nothing_of_what_was_refused(driver: Driver) -> None:
    by, secret = By("anna", "a1", "10.0.0.1"), Secret(b"x", START_MS)
    many = {f"j{number}": JOB for number in range(7)}
    said: tuple[codec.AnyCommand, ...] = (
        c.PutProject(START_MS, "p", by=by),
        c.PutPlugins(START_MS, "p", {"t": Plugin("kind: task", START_MS)}, by),
        c.PutJobs(START_MS, "p", many, by),
        c.DeleteJob(START_MS, "p", "n", "j1", by),
        c.DeleteJob(START_MS, "p", "n", "j1", by),
        c.PutSecret(START_MS, "p", "", "KEY", secret, by),
        c.DeleteSecret(START_MS, "p", "", "KEY", by),
        c.PutToken(START_MS, "ci", Token(Role.USER, "digest", "last", START_MS, "me"), by),
        c.DeleteToken(START_MS, "ci", by),
        c.SetLeaseTerms(START_MS, LeaseTerms(ttl_ms=5000), by),
        c.SetLeaseTerms(START_MS, LeaseTerms(ttl_ms=5000), by),
        c.AgentDraining(START_MS, "a1", True, by),
        c.AgentDraining(START_MS, "a1", False, by),
        c.AgentRemoved(START_MS, "a1", by),
    )
    driver.say(c.AgentUp(START_MS, Agent("a2", 0, "", "", 1, (), "", level=NEWEST)))
    driver.say(c.AgentUp(START_MS, Agent("a1", 0, "", "", 1, (), "", level=NEWEST)))
    for command in said:
        driver.say(command)
    assert {(one.who, one.via, one.address) for one in driver.table.rows.changes} == {("anna", "a1", "10.0.0.1")}
    assert [one.what for one in driver.table.rows.changes] == [
        "put project/p",
        "put plugin/p/t",
        "put job/p/j0, j1, j2, j3, j4 and 2 more",
        "delete job/p/j1",
        "put secret/p//KEY",
        "delete secret/p//KEY",
        "put token/ci, user",
        "delete token/ci",
        "leases: ttl_ms 10000 -> 5000",
        "drain agent/a1",
        "stop draining agent/a1",
        "remove agent/a1",
    ]


def test_every_code_has_its_words() -> None:
    table = Table()
    assert apply(table, 1, b"\xc1").code in REFUSALS
    assert table.rows.index == 1
