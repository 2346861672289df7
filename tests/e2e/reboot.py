"""`prime install` in a virtual machine: a real reboot, and a real memory shortage. Run by `make reboot`."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

import pytest

from tests.e2e.guest import PATIENCE_S, Guest, debian, install_prime
from tests.framework.waiting import until

pytestmark = pytest.mark.timeout(3 * PATIENCE_S)

SETUP: Final = """
ln -sf /opt/prime/bin/prime /usr/local/bin/prime
useradd --create-home deploy
HOME=~root prime install --user deploy
"""
SAVED_TOKEN: Final = r"""$(sed -n 's/.*"token": "\(.*\)".*/\1/p' ~root/.config/prime/contexts.json)"""
AGENT_READY: Final = """
until curl --silent --fail 127.0.0.1:9100/readyz; do
  [ "$(systemctl show --value --property NRestarts prime)" = 0 ] || { journalctl --unit prime --lines 50; exit 1; }
  sleep 2
done
"""
PROJECT: Final = {
    "version": 1,
    "project": {"name": "shop", "config": {"executor": "process"}},
    "namespaces": [{"name": "main", "job": {"path": "jobs"}}],
}
EVIDENCE: Final = "/home/deploy/evidence"
TASKS: Final = 20
# The work cannot finish before the reboot, which empties /run. Afterwards it finishes at once.
WORK: Final = f"""
touch {EVIDENCE}/$PRIME_RUN_ID.begun
while [ -e /run/before-reboot ]; do sleep 3600 & wait; done
touch {EVIDENCE}/$PRIME_RUN_ID.done
"""
PROBE: Final = f"echo $(id -un) $(umask) $(nice) $(grep NoNewPrivs /proc/self/status) > {EVIDENCE}/probe"
GROWS: Final = """exec python3 -c '
import time
held = []
while True:
    held.append(b"x" * 2**22)
    time.sleep(0.1)
'
"""
# As Kubernetes limits a container: when the kernel runs out of memory, it kills all of its processes.
CONTAINER: Final = "[Service]\nMemoryMax=700M\nMemorySwapMax=0\nOOMPolicy=kill"
CGROUP: Final = "/sys/fs/cgroup/system.slice/prime.service"


@pytest.fixture(scope="module")
def guest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guest]:
    root = debian()
    install_prime(root)
    guest = Guest(root, tmp_path_factory.mktemp("guest"))
    try:
        guest.wait_for_boot()
        set_up(guest)
        yield guest
    finally:
        guest.end()


def set_up(guest: Guest) -> None:
    """Install the service, and apply the jobs."""
    assert guest.run("stat --file-system --format %T /sys/fs/cgroup") == "cgroup2fs"
    guest.run(SETUP)
    guest.run(f"echo 'slots = {TASKS}' >> /etc/prime/prime.toml; install -d -o deploy {EVIDENCE}")
    guest.run("systemctl restart prime")
    guest.write("/srv/shop/optimus.yaml", json.dumps(PROJECT))
    scripts = {"plain": WORK, "trapping": f"trap 'exit 0' TERM{WORK}", "growing": GROWS, "probe": PROBE}
    for name, script in scripts.items():
        job = {"version": 3, "name": name, "owner": "me", "task": {"name": "shell", "config": {"SCRIPT": script}}}
        guest.write(f"/srv/shop/jobs/{name}/job.yaml", json.dumps(job))
    wait_for_agent(guest)
    guest.run("cd /srv/shop; HOME=~root prime job apply")


def wait_for_agent(guest: Guest) -> None:
    guest.run(AGENT_READY)


def api(guest: Guest, path: str, options: str = "") -> Any:
    """Call the API. The CLI takes much longer to start on an emulated processor."""
    curl = f"curl --silent --show-error --fail-with-body --oauth2-bearer {SAVED_TOKEN}"
    return json.loads(guest.run(f"{curl} {options} 127.0.0.1:9100/api/v1/{path}"))


def submit(guest: Guest, job: str) -> str:
    return api(guest, f"projects/shop/jobs/{job}/runs", "--json {}")["run"]["id"]


def result(guest: Guest, run_id: str) -> tuple[str, list[str | None]]:
    """Wait for a run to finish. Return its state, and the reason of each attempt that started."""

    def finished() -> Any:
        run = api(guest, f"runs/{run_id}")["run"]
        return run["finished_at"] and run

    run = until(finished, f"{run_id} has finished", PATIENCE_S, every_s=3)
    (task,) = run["instances"]
    return run["state"], [attempt["reason"] for attempt in task["attempts"] if attempt["started_at"]]


def runs_with(guest: Guest, mark: str) -> set[str]:
    names = guest.run(f"ls {EVIDENCE}").split()
    return {name.removesuffix(mark) for name in names if name.endswith(mark)}


def test_a_job_runs_in_its_users_home_folder_as_under_cron(guest: Guest) -> None:
    assert result(guest, submit(guest, "probe")) == ("success", [None])
    assert guest.run(f"cat {EVIDENCE}/probe") == "deploy 0022 0 NoNewPrivs: 0"
    assert guest.run("curl --silent --output /dev/null --write-out %{http_code} 127.0.0.1:9100/api/v1/jobs") == "401"


def test_a_reboot_reruns_interrupted_tasks_and_passes_no_unfinished_one(guest: Guest) -> None:
    guest.run("touch /run/before-reboot")
    plain = [submit(guest, "plain") for _ in range(TASKS // 2)]
    trapping = [submit(guest, "trapping") for _ in range(TASKS // 2)]
    until(lambda: runs_with(guest, ".begun") == {*plain, *trapping}, "all tasks run", PATIENCE_S, every_s=3)

    guest.reboot()
    wait_for_agent(guest)

    assert [result(guest, run_id) for run_id in plain] == [("success", ["agent_lost", None])] * len(plain)
    assert [result(guest, run_id) for run_id in trapping] == [("failed", ["executor_error"])] * len(trapping)
    assert runs_with(guest, ".done") == set(plain)


def test_the_memory_guard_stops_a_growing_task_before_the_kernel_kills_its_agent(guest: Guest) -> None:
    guest.write("/etc/systemd/system/prime.service.d/container.conf", CONTAINER)
    guest.run("systemctl daemon-reload; systemctl restart prime")
    wait_for_agent(guest)
    assert guest.run(f"cat {CGROUP}/memory.oom.group") == "1"
    agent = guest.run("systemctl show --property MainPID prime")

    assert result(guest, submit(guest, "growing")) == ("failed", ["oom"])

    assert guest.run("systemctl show --property MainPID prime") == agent
    assert "oom_kill 0" in guest.run(f"cat {CGROUP}/memory.events").splitlines()
