"""`prime context`, and which agents, token and CA a command takes."""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.api.schemas.run_schema import RunsAnswer
from agent.cli.connection import context_file
from agent.cli.connection.context_file import Context
from tests.cli.server import Server, says, serving
from tests.cli.terminal import UNUSED_URL, Answer, prime
from tests.cli.views import view

MINE, OTHER = "m" * 40, "o" * 40
RUNS = view(RunsAnswer, {})


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The user's own folder of settings, with the token file of today."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "home"))
    for name in ("PRIME_HOST", "PRIME_TOKEN", "PRIME_TOKEN_FILE", "PRIME_CONTEXT", "PRIME_CA"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "home/prime").mkdir(parents=True)
    file = tmp_path / "home/prime/token"
    file.write_text(MINE)
    file.chmod(0o600)
    return tmp_path


@pytest.fixture
def server() -> Iterator[Server]:
    with serving(*[says(RUNS)] * 20) as one:
        yield one


def tokens(server: Server) -> list[str | None]:
    """The tokens of all requests so far."""
    sent = [one.headers.get("Authorization") for one in server.asked]
    return [None if one is None else one.removeprefix("Bearer ") for one in sent]


def add(name: str, url: str, token: str = OTHER, *more: str) -> Answer:
    return prime("context", "add", name, url, "--token-file", "-", *more, stdin=token)


def test_a_cluster_is_added_used_and_removed(home: Path, server: Server) -> None:
    assert add("production", server.url).code == 0
    file = home / "home/prime/contexts.json"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert prime("run", "list", folder=home).code == 3  # the current one is still the agent on this machine
    assert prime("--context", "production", "run", "list", folder=home).code == 0
    assert prime("run", "list", folder=home, env={"PRIME_CONTEXT": "production"}).code == 0
    assert prime("context", "use", "production").code == 0
    assert prime("run", "list", folder=home).code == 0
    assert prime("run", "list", "--host", UNUSED_URL, folder=home).code == 3
    assert tokens(server) == [OTHER] * 3
    shown = prime("context", "list", "-o", "json")
    assert OTHER not in shown.out
    assert [(one["name"], one["current"]) for one in shown.json()["contexts"]] == [
        ("default", False),
        ("production", True),
    ]
    assert prime("context", "remove", "production").code == 0
    assert prime("run", "list", folder=home).code == 3


def test_a_token_goes_only_to_the_cluster_that_it_is_for(home: Path, server: Server) -> None:
    with serving(*[says(RUNS)] * 9) as other:
        add("production", other.url)
        prime("context", "use", "production")
        for host in (server.url, other.url):
            assert prime("run", "list", "--host", host, folder=home).code == 0
            assert prime("run", "list", folder=home, env={"PRIME_HOST": host}).code == 0
        assert (tokens(server), tokens(other)) == ([MINE] * 2, [OTHER] * 2)
        env = {"PRIME_TOKEN": "e" * 40}  # of who acts as somebody else for one command
        assert prime("run", "list", folder=home, env=env).code == 0
        assert tokens(other)[-1] == "e" * 40


def test_agents_of_prime_dev_get_no_token(home: Path, server: Server) -> None:
    with context_file.changing() as contexts:
        contexts.by_name["dev"] = Context((server.url,), pid=os.getpid())
    for env in ({}, {"PRIME_TOKEN": OTHER}):
        assert prime("run", "list", "--host", server.url, folder=home, env=env).code == 0
    assert tokens(server) == [None, None]
    with context_file.changing() as contexts:
        contexts.by_name["dev"] = Context((server.url,), pid=2**22 + 1)  # more than Linux gives
        contexts.current = "dev"
    assert context_file.read().current == context_file.DEFAULT
    assert prime("run", "list", "--host", server.url, folder=home).code == 0
    assert tokens(server)[-1] == MINE


def test_a_context_that_is_chosen_comes_before_the_host_of_a_folder(home: Path, server: Server) -> None:
    (home / "optimus.yaml").write_text(f"project: {{name: p}}\nhost: {UNUSED_URL}\n")
    add("production", server.url)
    assert prime("run", "list", folder=home).code == 3
    prime("context", "use", "production")
    assert prime("run", "list", folder=home).code == 0
    assert prime("--context", "default", "run", "list", folder=home).code == 3


def test_a_folder_may_name_a_cluster_that_the_user_has_added(home: Path, server: Server) -> None:
    elsewhere = f"http://0.0.0.0:{server.server_port}"  # by its name no address of this machine's own
    (home / "optimus.yaml").write_text(f"project: {{name: p}}\nhost: {elsewhere}\n")
    assert prime("run", "list", folder=home).code == 0
    add("production", elsewhere)
    assert prime("run", "list", folder=home).code == 0
    assert tokens(server) == [None, OTHER]


def test_what_is_wrong_is_told_and_changes_nothing(home: Path) -> None:
    add("production", UNUSED_URL)
    file = home / "home/prime/contexts.json"
    before = file.read_text()
    assert add("production", UNUSED_URL).code == 2
    for words in (
        ("add", "default", UNUSED_URL),
        ("add", "a b", UNUSED_URL),
        ("add", "other", "ftp://x"),
        ("add", "other", UNUSED_URL, "--token-file", "/nowhere"),
        ("use", "prodution"),
        ("remove", "default"),
    ):
        assert prime("context", *words).code == 2, words
    assert add("other", UNUSED_URL, "short").code == 2
    assert file.read_text() == before
    unknown = prime("--context", "prodution", "run", "list")
    assert (unknown.code, "'prodution'" in unknown.err) == (2, True)
    assert add("production", UNUSED_URL, MINE, "--replace").code == 0
    assert json.loads(file.read_text())["contexts"]["production"]["token"] == MINE
    for text in ("[]", "{", '{"current": "x", "contexts": {"x": {}}}'):
        file.write_text(text)
        broken = prime("run", "list")
        assert (broken.code, str(file) in broken.err) == (2, True)
    file.chmod(0o644)
    assert "chmod 600" in prime("context", "list").err


@pytest.mark.parametrize("pid", ["1e999", "1" + "0" * 30, "[" * 100_000], ids=["infinite", "huge", "nested"])
def test_a_damaged_file_is_an_error_that_names_it(home: Path, pid: str) -> None:
    add("production", UNUSED_URL)
    file = home / "home/prime/contexts.json"
    file.write_text(file.read_text().replace('"pid": 0', f'"pid": {pid}'))
    done = prime("context", "list")
    assert (done.code, str(file) in done.err) == (2, True)
