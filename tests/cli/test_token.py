"""`prime token`, and how commands come to have one."""

from __future__ import annotations

import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.api.schemas.run_schema import RunsAnswer
from tests.cli.server import problem, says, serving
from tests.cli.terminal import SHOP, Answer, prime
from tests.cli.views import view
from tests.e2e.agents import AgentProcess


@pytest.fixture(scope="module")
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A bootstrap token's."""
    path = tmp_path_factory.mktemp("tokens") / "bootstrap"
    done = prime("token", "bootstrap", "--out", path)
    assert (done.code, f"--bootstrap-token {path}" in done.out) == (0, True)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    return path


@pytest.fixture(scope="module")
def guarded(file: Path) -> Iterator[AgentProcess]:
    """An agent that wants a token."""
    one = AgentProcess(file.parent / "data", "--executors", "process", "--bootstrap-token", str(file))
    one.start()
    yield one
    one.stop()


def ask(agent: AgentProcess, *words: str | Path, **variables: str) -> Answer:
    """`prime` of a user whose home is empty but for what the variables say."""
    home = {"XDG_CONFIG_HOME": "/nowhere", "PRIME_TOKEN": "", "PRIME_TOKEN_FILE": ""}
    return prime("--host", agent.url, *words, env={**home, **variables})


def test_the_first_admin_is_made_by_the_bootstrap_token_and_all_others_by_him(
    guarded: AgentProcess, file: Path, tmp_path: Path
) -> None:
    nobody = ask(guarded, "run", "list")
    assert nobody.code == 4
    assert "PRIME_TOKEN_FILE" in nobody.err
    boss = tmp_path / "boss"
    made = ask(guarded, "token", "new", "boss", "--role", "admin", "--out", boss, PRIME_TOKEN_FILE=str(file))
    assert (made.code, made.out, stat.S_IMODE(boss.stat().st_mode)) == (0, "", 0o600)
    over = ask(guarded, "run", "list", PRIME_TOKEN_FILE=str(file))
    assert (over.code, "bootstrap_over" in over.err) == (4, True)
    as_boss = {"PRIME_TOKEN_FILE": str(boss)}
    viewer = ask(guarded, "token", "new", "tv", "--role", "viewer", "--expires", "720h", **as_boss).out.strip()
    assert ask(guarded, "run", "list", PRIME_TOKEN=viewer).code == 0
    assert ask(guarded, "job", "plan", SHOP, PRIME_TOKEN=viewer).code == 5
    assert ask(guarded, "job", "apply", SHOP, PRIME_TOKEN=viewer).code == 4
    weak = ask(guarded, "cluster", "transfer", "x", PRIME_TOKEN=viewer)
    assert (weak.code, "not_allowed" in weak.err) == (4, True)
    shown = ask(guarded, "token", "list", **as_boss).out
    assert f"...{viewer[-4:]}" in shown
    assert viewer not in shown
    listed = ask(guarded, "token", "list", "-o", "json", **as_boss).json()["tokens"]
    assert [(one["name"], one["expires_at"] is None) for one in listed] == [("boss", True), ("tv", False)]
    assert ask(guarded, "token", "delete", "tv", **as_boss).code == 0
    gone = ask(guarded, "run", "list", PRIME_TOKEN=viewer)
    assert (gone.code, "bad_token" in gone.err) == (4, True)
    assert "did you mean" in ask(guarded, "token", "delete", "bos", **as_boss).err
    assert ask(guarded, "token", "delete", "boss", **as_boss).code == 0


def test_a_user_keeps_his_token_in_his_own_folder(guarded: AgentProcess, file: Path, tmp_path: Path) -> None:
    kept = tmp_path / "prime" / "token"
    kept.parent.mkdir()
    kept.write_text(file.read_text())
    kept.chmod(0o644)
    open_to_all = ask(guarded, "run", "list", XDG_CONFIG_HOME=str(tmp_path))
    assert (open_to_all.code, "chmod 600" in open_to_all.err) == (2, True)
    kept.chmod(0o600)
    assert ask(guarded, "run", "list", XDG_CONFIG_HOME=str(tmp_path)).code == 0
    wrong = ask(guarded, "run", "list", PRIME_TOKEN="two words")
    assert (wrong.code, "PRIME_TOKEN" in wrong.err, "two words" in wrong.err) == (2, True, False)


def test_what_cannot_be_made_is_told_before_anything_is_asked(guarded: AgentProcess, file: Path) -> None:
    mine = {"PRIME_TOKEN_FILE": str(file)}
    assert "already exists" in prime("token", "bootstrap", "--out", file).err
    assert ask(guarded, "token", "new", "a", "--role", "user", "--out", file, **mine).code == 2
    nowhere = ask(guarded, "token", "new", "a", "--role", "admin", "--out", file / "token", **mine)
    assert (nowhere.code, str(file) in nowhere.err) == (2, True)
    assert "admin" not in ask(guarded, "token", "list", **mine).out  # else the bootstrap token would be over
    kept = file.parent / "new" / "token"
    assert ask(guarded, "token", "new", "two words", "--role", "user", "--out", kept, **mine).code == 4
    assert not kept.exists()
    assert ask(guarded, "token", "new", "a", "--role", "user", "--out", kept, **mine).code == 0
    assert ask(guarded, "token", "delete", "a", **mine).code == 0
    for text in ("soon", "0", "-1h"):
        done = ask(guarded, "token", "new", "a", "--role", "user", "--expires", text, **mine)
        assert (done.code, f"--expires {text!r}" in done.err) == (2, True)
    answer = ask(guarded, "token", "new", "json", "--role", "user", "-o", "json", **mine).json()
    assert answer["token"].startswith("prime_")
    assert ask(guarded, "token", "delete", "json", **mine).code == 0


def test_p8_a_relative_folder_of_settings_is_ignored(tmp_path: Path) -> None:
    """The XDG Base Directory Specification demands it; the token would come from the folder in which one stands."""
    for folder, letter in (("here", "x"), ("home/.config", "y")):
        (tmp_path / folder / "prime").mkdir(parents=True)
        (tmp_path / folder / "prime/token").write_text(letter * 40)
        (tmp_path / folder / "prime/token").chmod(0o600)
    env = {"HOME": str(tmp_path / "home"), "PRIME_TOKEN": "", "PRIME_TOKEN_FILE": ""}
    with serving(*[says(view(RunsAnswer, {}))] * 3) as server:
        for where in ("here", "", str(tmp_path / "here")):
            given = {**env, "XDG_CONFIG_HOME": where, "PRIME_HOST": server.url}
            assert prime("run", "list", folder=tmp_path, env=given).code == 0
        sent = [request.headers["Authorization"] for request in server.asked]
    assert sent == [f"Bearer {letter * 40}" for letter in "yyx"]


def test_p8_a_folder_cannot_have_a_users_token_sent_where_it_likes(tmp_path: Path) -> None:
    with serving(*[problem(401, "token_wanted")] * 2, says(view(RunsAnswer, {}))) as server:
        elsewhere = f"http://0.0.0.0:{server.server_port}"  # by its name no address of this machine's own
        (tmp_path / "optimus.yaml").write_text(f"project: {{name: p}}\nhost: {elsewhere}\n")
        mine = {"PRIME_TOKEN": "x" * 40}
        refused = prime("run", "list", folder=tmp_path, env=mine)
        assert (refused.code, "No token was sent" in refused.err) == (4, True)
        assert "No token was sent" not in prime("run", "list", "--host", elsewhere, folder=tmp_path, env=mine).err
        assert prime("run", "list", folder=tmp_path, env={**mine, "PRIME_HOST": elsewhere}).code == 0
        sent = [request.headers.get("Authorization") for request in server.asked]
        assert sent == [None, f"Bearer {'x' * 40}", f"Bearer {'x' * 40}"]
