"""Root takes over the files of an agent that ran as the user of its tasks. It needs root."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from agent.cli.install import takeover
from agent.config.settings import AgentConfig
from tests.project.trees import write

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can change a file's owner")
UID = 54321
AGENTS = ("secret.key", "log/1.wal", "runs.db", "runs.db-wal", "before-generation-2/secret.key", "keep/n/run")
TASKS = ("keep/n/files/a", "workspaces/w/files/a", f"python-cache/{UID}/a")
OWN = (".dbt/profiles.yml", ".docker/config.json", "exports/a.csv")


@pytest.fixture
def top() -> Iterator[Path]:
    with TemporaryDirectory(prefix="prime-test-") as name:
        Path(name).chmod(0o755)
        yield Path(name)


def can_read(file: Path) -> bool:
    return subprocess.run(["test", "-r", file], user=UID, group=UID, extra_groups=[], check=False).returncode == 0


def test_the_agents_files_become_roots_and_those_of_tasks_move_or_stay_theirs(top: Path) -> None:
    data, home = top / "data", top / "home"
    write(data, dict.fromkeys((*AGENTS, *TASKS, *OWN), "text"))
    write(top, {"outside": "text"})
    (data / "log" / "link").symlink_to(top / "outside")
    home.mkdir(0o700)
    subprocess.run(["chown", "-R", f"{UID}:{UID}", data, home, top / "outside"], check=True)
    config = AgentConfig(data_dir=data, database=f"sqlite:///{data}/runs.db")
    assert not takeover.is_taken(data)

    for _again in range(2):
        takeover.take_data(config, UID, data, home, moved_from=data)
        assert takeover.is_taken(data)
        assert {((data / name).stat().st_uid, can_read(data / name)) for name in AGENTS} == {(0, False)}
        assert {(data / name).stat().st_uid for name in (*TASKS, "../outside")} == {UID}
        assert all(can_read(home / name) for name in OWN)
        assert (can_read(data / "exports/a.csv"), (data / ".dbt").exists()) == (True, False)
        login = data / ".docker/config.json"
        assert (login.read_text(), login.stat().st_uid, can_read(login)) == ("text", 0, False)


def test_the_data_directory_of_a_pod_stays_in_its_volume(top: Path) -> None:
    volume, names = top / "volume", ("agent/secret.key", "before-17/secret.key")
    write(volume, dict.fromkeys((*names, "note", "home/.keep"), "text"))
    subprocess.run(["chown", "-R", f"{UID}:{UID}", volume], check=True)
    takeover.take_data(AgentConfig(data_dir=volume / "agent"), UID, volume, volume / "home", moved_from=volume)
    assert [((volume / name).is_file(), can_read(volume / name)) for name in names] == [(True, False)] * 2
    assert can_read(volume / "home/note")
