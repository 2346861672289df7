"""Imported jobs never move to another host, and the rest of the cluster reports that they do not run."""

from __future__ import annotations

from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from agent.cli.cron.host import find_cron
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster
from tests.e2e.endpoint import taking
from tests.framework.effort import effort
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(900)]
LABELS = "host=web1-3fa2,user=deploy"


@pytest.fixture
def members(tmp_path):
    """Three agents, of which the last is on the crontab's host."""
    cluster = Cluster(tmp_path)
    cluster.members[-1].options += ("--labels", LABELS)
    try:
        cluster.start()
        yield cluster.members
    finally:
        cluster.stop()


def test_when_the_host_dies_nothing_runs_elsewhere_and_each_job_alerts(members, tmp_path):
    """The short form does not wait for the alerts, because the daily job's takes over five minutes."""
    survivor, _other, pinned = members
    soon = datetime.now(ZoneInfo(find_cron().zone)) + timedelta(seconds=80)
    for script in ("daily", "minutely"):
        (tmp_path / f"{script}.sh").write_text("touch ran\n")
    crontab = f"{soon.minute} {soon.hour} * * * sh daily.sh\n* * * * * sh minutely.sh\n"
    options = ("--user", "deploy", "--home", tmp_path, "--notify", "slack://#ops")
    assert (
        prime("cron", "import", "-", *options, folder=tmp_path, stdin=crontab, env={"PRIME_LABELS": LABELS}).code == 0
    )

    def ask(*words, stdin=None):
        answer = prime("--host", survivor.url, *words, folder=tmp_path / "crontab", stdin=stdin)
        assert answer.code == 0, answer.err
        return answer

    with taking() as slack:
        slack.opened.set()
        ask("secret", "set", "NOTIFY_SLACK", stdin=slack.url)
        ask("job", "apply")
        ask("job", "run", "daily", "--wait")
        (tmp_path / "ran").unlink()
        pinned.kill()
        ask("job", "enable", "--all")

        def has_alerted(job):
            return any(job in message["text"] for message in slack.received)

        if effort(short=False, long=True):
            until(lambda: has_alerted("minutely") and has_alerted("daily"), "both jobs alert", 720)
            assert "late" in {run["reason"] for run in ask("run", "list", "-o", "json").json()["runs"]}
        else:
            ask("job", "run", "minutely")
            until(lambda: pinned.id in ask("run", "explain", "minutely").out, "the run waits for the dead agent")
    assert not (tmp_path / "ran").exists()
