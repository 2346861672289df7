"""`prime config check` finds what would fail on this host, and changes nothing."""

from __future__ import annotations

import json
import os
import resource
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from agent.store import data_dir
from agent.store.identity import load_identity
from tests.cli.terminal import prime
from tests.framework import certificates
from tests.framework.old_kernel import old_kernel, without_hard_links
from tests.framework.small_disk import fill, small_disk

pytestmark = pytest.mark.system


PATIENT = ("--timeout", "1h")  # a check that runs out of time ends its process, which is that of the tests


@pytest.fixture(autouse=True)
def _no_engines_of_this_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/docker.sock")
    monkeypatch.setenv("KUBECONFIG", f"{tmp_path}/kubeconfig")


def settings(folder: Path, **given: object) -> Path:
    values = {"data_dir": f"{folder}/data", "executors": ["process"], **given, "slots": 1}
    lines = (f"{key.replace('_', '-')} = {json.dumps(value)}\n" for key, value in values.items() if value is not None)
    (folder / "prime.toml").write_text("".join(lines))
    return folder / "prime.toml"


def check(folder: Path, *options: str, level: str = "warnings", **given: object) -> list[tuple[str, str]]:
    """Area and text of the findings of a level. Without --strict none of them changes the exit code."""
    done = prime("config", "check", settings(folder, **given), "-o", "json", *PATIENT, *options)
    assert done.code == 0
    return [(one["area"], f"{one['where']}: {one['message']}") for one in done.json()[level]]


def areas(found: list[tuple[str, str]]) -> list[str]:
    return [area for area, _text in found]


def in_process_of_its_own(*words: Any, before: Callable[[], None]) -> subprocess.CompletedProcess[str]:
    command = [Path(sys.executable).with_name("prime"), *words]
    return subprocess.run(command, capture_output=True, text=True, preexec_fn=before, timeout=50, check=False)


def test_a_sound_host_has_no_warning_and_is_not_changed(tmp_path: Path) -> None:
    (tmp_path / "archive").mkdir()
    given = {"database": f"sqlite:///{tmp_path}/runs.db", "log_archive": f"file://{tmp_path}/archive"}
    assert check(tmp_path, "--strict", level="warnings", python_cache=f"{tmp_path}/cache", **given) == []
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["archive", "prime.toml"]


def test_services_that_are_away_fail_only_a_strict_check_and_show_no_password(tmp_path: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        file = settings(
            tmp_path,
            executors=["process", "docker", "kubernetes"],
            database=f"postgresql://me:geheim@127.0.0.1:{closed.getsockname()[1]}/runs",
            log_archive=f"file://{tmp_path}/unmounted",
        )
        plain = prime("config", "check", file, *PATIENT)
        strict = prime("config", "check", file, *PATIENT, "--strict", "-o", "json")
    assert (plain.code, strict.code, prime("config", "check", file, "--strict", "--offline").code) == (0, 1, 0)
    warnings = strict.json()["warnings"]
    assert [one["area"] for one in warnings] == ["engines", "engines", "database", "archive"]
    assert [one["where"] for one in warnings[2:]] == [f"{file}:3: database", f"{file}:4: log-archive"]
    assert all(one["message"] in plain.err for one in warnings)
    assert "geheim" not in plain.out + plain.err + strict.out + strict.err
    assert not (tmp_path / "unmounted").exists()


@pytest.mark.parametrize(
    ("given", "warned"),
    [
        ({}, True),
        ({"http": "0.0.0.0:9100"}, True),
        ({"run_as": "nobody"}, False),
        ({"executors": ["docker"]}, False),
        ({"bootstrap_token": None}, False),
    ],
)
def test_tasks_that_could_read_the_keys_are_a_warning_if_tokens_are_needed(
    tmp_path: Path, given: dict[str, object], warned: bool
) -> None:
    assert prime("token", "bootstrap", "--out", tmp_path / "token").code == 0
    found = check(tmp_path, "--offline", level="warnings", **{"bootstrap_token": f"{tmp_path}/token", **given})
    assert any(area == "tasks" and "--run-as" in text for area, text in found) == warned


def test_docker_that_no_setting_names_may_be_missing(tmp_path: Path) -> None:
    assert "engines" in areas(check(tmp_path, "--strict", level="notes", executors=None))


@pytest.mark.docker
def test_docker_must_have_the_network(tmp_path: Path, docker_host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", docker_host)
    assert check(tmp_path, executors=["docker"], docker_network="host") == []
    ((area, text),) = check(tmp_path, executors=["docker"], docker_network="misspelt")
    assert (area, "misspelt" in text) == ("engines", True)


def test_an_old_kernel_low_limits_and_an_engine_that_hangs_are_found_in_time(tmp_path: Path) -> None:
    def restricted() -> None:
        old_kernel()
        for limit, value in (("NOFILE", 256), ("FSIZE", 2**30), ("RTTIME", 200_000)):
            resource.setrlimit(getattr(resource, f"RLIMIT_{limit}"), (value, value))

    file = settings(tmp_path, executors=["process", "docker"])
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(os.environ["DOCKER_HOST"].removeprefix("unix://"))
        silent.listen()
        done = in_process_of_its_own("config", "check", file, "-o", "json", "--timeout", "3s", before=restricted)
    found = json.loads(done.stdout)
    places = [one["where"] for one in found["warnings"]]
    assert (done.returncode, places) == (0, ["kernel", "RLIMIT_NOFILE", "RLIMIT_FSIZE", "executor docker"])
    assert "RLIMIT_RTTIME" in [one["where"] for one in found["notes"]]


def test_an_agent_on_an_old_kernel_ends_before_it_creates_anything(tmp_path: Path) -> None:
    file = settings(tmp_path, http="127.0.0.1:0", bind="127.0.0.1:0")
    done = in_process_of_its_own("agent", "start", "--config", file, before=old_kernel)
    assert (done.returncode, "pidfd_open" in done.stderr, "Traceback" in done.stderr) == (1, True, False)
    assert not (tmp_path / "data").exists()


def test_a_data_disk_without_hard_links_is_found(tmp_path: Path) -> None:
    done = in_process_of_its_own("config", "check", settings(tmp_path), "-o", "json", before=without_hard_links)
    (warning,) = json.loads(done.stdout)["warnings"]
    assert (warning["area"], "hard links" in warning["message"]) == ("data", True)
    assert [path.name for path in tmp_path.iterdir()] == ["prime.toml"]


def test_backups_need_a_folder_that_exists_on_another_disk_than_the_data(tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    ((area, text),) = check(tmp_path, backup_to=str(folder))
    assert (area, "does not exist" in text, folder.exists()) == ("backups", True, False)
    folder.mkdir()
    for place in (str(folder), f"file://{folder}"):
        ((area, text),) = check(tmp_path, "--offline", backup_to=place)
        assert (area, "same disk as the data" in text) == ("backups", True)
    with small_disk(tmp_path / "other", 1) as disk:
        assert check(tmp_path, backup_to=str(disk)) == []
        assert list(disk.iterdir()) == []
        fill(disk)
        assert areas(check(tmp_path, backup_to=str(disk))) == ["backups"]


def test_a_data_directory_that_an_agent_would_refuse_is_found(tmp_path: Path) -> None:
    data = tmp_path / "data"
    data_dir.prepare(data)
    load_identity(data)
    assert check(tmp_path) == []
    data_dir.verify_files(data)
    (data / data_dir.KEY).write_text("geheim")
    found = check(tmp_path)
    assert (areas(found), "journal.db" in found[0][1], "geheim" in str(found)) == (["data", "keys"], True, False)
    below_a_file = f"{tmp_path}/prime.toml/x"
    found = check(tmp_path, data_dir=below_a_file, secret_key=below_a_file, python_cache=below_a_file)
    assert areas(found) == ["data", "keys", "tasks"]


@pytest.mark.parametrize(
    ("mount", "area", "word"),
    [("rw", "data", "bytes"), ("nr_inodes=20", "data", "inodes"), ("ro", "data", "read-only"), ("noexec", "tasks", "")],
)
def test_a_disk_that_cannot_take_work_is_found(tmp_path: Path, mount: str, area: str, word: str) -> None:
    with small_disk(tmp_path / "data", 32) as disk:
        assert "data" in areas(check(tmp_path, "--strict", level="notes"))
        subprocess.run(["mount", "-o", f"remount,{mount}", disk], check=True)
        if mount == "rw":
            fill(disk)
        ((found, text),) = check(tmp_path)
        assert (found, word in text) == (area, True)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as another user")
def test_the_user_of_tasks_must_exist_and_reach_its_folders(tmp_path: Path) -> None:
    token = tmp_path / "token"
    assert prime("token", "bootstrap", "--out", token).code == 0
    tmp_path.chmod(0o700)
    ((area, text),) = check(tmp_path, run_as="nobody", bootstrap_token=str(token))
    assert (area, f"o+x {tmp_path}" in text) == ("tasks", True)
    ((area, text),) = check(tmp_path, "--offline", run_as="misspelt", bootstrap_token=str(token))
    assert (area, "misspelt" in text) == ("engines", True)


@pytest.mark.parametrize(("days", "levels"), [(-1, ["warnings"]), (5, ["notes"]), (20, [])])
def test_the_end_of_a_certificate_is_found(tmp_path: Path, days: int, levels: list[str]) -> None:
    cert, key = certificates.make(tmp_path, days=days)
    found = prime("config", "check", settings(tmp_path, tls_cert=str(cert), tls_key=str(key)), "-o", "json").json()
    assert [level for level, entries in found.items() for one in entries if one["area"] == "keys"] == levels


def test_what_a_directory_of_secrets_leaves_out_is_found(tmp_path: Path) -> None:
    (tmp_path / "mount").mkdir()
    (tmp_path / "mount/db-password").write_text("geheim")
    sources = tmp_path / "secrets.toml"
    sources.write_text(f'[a]\n"*" = {{directory = "{tmp_path}/mount"}}\n[b]\n"*" = {{directory = "{tmp_path}/gone"}}\n')
    (_, first), (_, second) = check(tmp_path, secret_sources=str(sources))
    assert ("db-password" in first, "geheim" in first, f"{tmp_path}/gone" in second) == (True, False, True)


@pytest.mark.parametrize("timeout", ["soon", "0s", "2h"])
def test_a_time_limit_must_be_a_time(tmp_path: Path, timeout: str) -> None:
    assert prime("config", "check", settings(tmp_path), "--timeout", timeout).code == 2
