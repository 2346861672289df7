"""Both keys of a cluster are changed while it works and its agents are killed: nothing is lost."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from agent.security.cluster_keys import KeyRing, replace
from agent.security.keyring import Keyring
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster, Member, cluster, submit, wait_final
from tests.framework.effort import effort
from tests.framework.waiting import until

pytestmark = pytest.mark.failover


SCRIPT = """
test "$(printf %s '{{.secret.PASSWORD}}' | md5sum | cut -c1-8)" = e8636ea0 && sleep 0.5
"""
RUNS = effort(short=3, long=6)  # before and after each change
LOGGED = ("the cluster's keys have changed", "the keys of the secrets have changed")


def sealed_with(one: Cluster, file: Path) -> list[str]:
    """The keys that the cluster's secrets are encrypted with, as a backup names them."""
    file.unlink(missing_ok=True)
    assert prime("--host", one.up[0].url, "cluster", "snapshot", "save", file).code == 0
    found: list[str] = prime("cluster", "snapshot", "inspect", file, "-o", "json").json()["secret_keys"]
    return found


def changes(member: Member) -> list[int]:
    """How often each of its keys has changed while it ran."""
    return [member.text.count(words) for words in LOGGED]


@pytest.mark.slow
def test_both_keys_are_changed_while_runs_go_on_and_agents_are_killed_p8(tmp_path: Path) -> None:
    with cluster(tmp_path, short_leases=True) as one:
        client = one.client()
        client.put("/api/v1/projects/p", {})
        client.put("/api/v1/projects/p/secrets/PASSWORD", {"value": "geheim"})
        one.members[0].apply("work", SCRIPT)
        secret = [member.data_dir / "secret.key" for member in one.members]
        old = Keyring.open(secret[0], create=False)
        runs = []
        for step in range(3):
            away = one.leader() if step == 1 else one.members[step]
            others = one.others(away)
            runs += [submit(client, "work", f"{step}-{number}") for number in range(RUNS)]
            away.kill()
            before = list(map(changes, others))
            for file in (one.key, secret[0]):
                assert prime("cluster", "key", "rotate", file).code == 0
            for copy in secret[1:]:
                replace(copy, KeyRing.open(secret[0]).ring)
            runs += [submit(client, "work", f"{step}+{number}") for number in range(RUNS)]
            away.start(wait=False)
            for member, (cluster_key, secrets_key) in zip(others, before, strict=True):
                wanted = [cluster_key + 1, secrets_key + 1]
                until(partial(has_changed, member, wanted), f"{member.name} has the keys of step {step + 1}")
            one.wait_ready()
            if step == 1:
                until(lambda: sealed_with(one, tmp_path / "snapshot") != list(old.ids), "no old key is needed")
        runs.append(submit(client, "work", "after"))
        assert {wait_final(client, run)["state"] for run in runs} == {"success"}
        (needed,) = sealed_with(one, tmp_path / "snapshot")
        assert needed not in old.ids
        assert {Keyring.open(file, create=False).ids for file in secret} == {(needed,)}


def has_changed(member: Member, wanted: list[int]) -> bool:
    return changes(member) == wanted
