"""Secrets from files, variables and commands: read when they are needed, and shown nowhere (P8)."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path

import pytest

from agent.config.secret_sources import SecretSource, read_sources
from agent.errors import ConfigError
from agent.rendering import external_secrets
from agent.rendering.external_secrets import ExternalSecret, ExternalSecrets, SourceError, failures, read_source
from agent.runtable.rows.catalog_rows import SECRET_BYTES_MAX
from tests.api.harness import Prime, in_loop, prime
from tests.framework.blobs import stored
from tests.framework.log_records import logged

SECRET = "hunter2 and a half"


def shell(script: str) -> str:
    return f'{{command = ["sh", "-c", {json.dumps(script)}]}}'


def sources(folder: Path, text: str) -> ExternalSecrets:
    file = folder / "secrets.toml"
    file.write_text(text)
    return ExternalSecrets(file)


def with_sources(agent: Prime, folder: Path, text: str) -> None:
    """Give an agent a file with sources, as the setting does at its start."""
    agent.service.context.renderer.external = sources(folder, text)


def is_alive(pid: int) -> bool:
    try:
        return " Z " not in Path(f"/proc/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        return False


# -- values ------------------------------------------------------------------------------------------------------------


@in_loop
async def test_a_value_comes_from_a_file_a_variable_or_a_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").write_bytes(b"\xef\xbb\xbfof a file\r\n")
    monkeypatch.setenv("OF_A_VARIABLE", "of a variable")
    for kind, place, value in (
        ("file", (str(tmp_path / "file"),), "of a file"),
        ("env", ("OF_A_VARIABLE",), "of a variable"),
        ("command", ("printf", "%s\\n", "two\nlines $HOME"), "two\nlines $HOME"),
        ("command", ("head", "-c", str(SECRET_BYTES_MAX), "/dev/zero"), None),
        ("command", ("sh", "-c", f"yes | tr -d '\\n' | head -c {SECRET_BYTES_MAX}"), "y" * SECRET_BYTES_MAX),
        ("command", ("sh", "-c", f"yes | tr -d '\\n' | head -c {SECRET_BYTES_MAX + 1}"), None),
        ("command", ("true",), None),
        ("command", ("printf", "\\377"), None),
        ("command", ("no-such-program",), None),
        ("file", (str(tmp_path / "none"),), None),
        ("env", ("NOT_SET",), None),
    ):
        source = SecretSource(kind, place)
        if value is None:
            with pytest.raises(SourceError):
                await read_source(source)
        else:
            assert await read_source(source) == value


def test_a_command_that_hangs_is_ended_with_its_children(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(external_secrets, "TIMEOUT_S", 0.5)
    script = f"sleep 1000 & echo $! > {tmp_path}/pid; wait"
    with pytest.raises(SourceError, match=r"0\.5 s"):
        asyncio.run(read_source(SecretSource("command", ("sh", "-c", script))))
    child = int((tmp_path / "pid").read_text())
    until_s = time.monotonic() + 5
    while is_alive(child):
        assert time.monotonic() < until_s
        time.sleep(0.01)


@in_loop
async def test_many_readers_run_a_command_once_and_an_error_is_not_kept(tmp_path: Path) -> None:
    count = f"echo >> {tmp_path}/count; test -e {tmp_path}/ready && cat {tmp_path}/ready"
    external = sources(tmp_path, f"[shop]\nTOKEN = {shell(count)}\n")
    secret = external.of("shop", "")["TOKEN"]

    async def read_by_ten() -> set[ExternalSecret]:
        return set(await asyncio.gather(*(external.read(secret) for _ in range(10))))

    (failed,) = await read_by_ten()
    assert failed.value is None
    assert "exit code 1" in failed.error
    (tmp_path / "ready").write_text("now")
    (read,) = await read_by_ten()
    assert (read.value, "now" in repr(read)) == ("now", False)
    assert external.of("shop", "")["TOKEN"].value == "now"
    assert (tmp_path / "count").read_text() == "\n\n"


# -- the file ----------------------------------------------------------------------------------------------------------


def test_the_files_of_a_directory_are_secrets_and_a_source_of_its_own_overrides_them(tmp_path: Path) -> None:
    mounted = tmp_path / "mounted"  # as Kubernetes does
    (mounted / "..data").mkdir(parents=True)
    (mounted / "..data" / "PASSWORD").write_text("a")
    (mounted / "PASSWORD").symlink_to("..data/PASSWORD")
    (mounted / "TOKEN").write_text("b")
    (mounted / "ca.crt").write_text("c")
    external = sources(tmp_path, f'[shop]\n"*" = {{directory = "{mounted}"}}\nTOKEN = {{env = "X"}}\n')
    found = external.of("shop", "")
    assert {name: secret.source.kind for name, secret in found.items()} == {"PASSWORD": "file", "TOKEN": "env"}
    (mounted / "NEW").write_text("d")
    assert external.of("shop", "").keys() == {"PASSWORD", "TOKEN", "NEW"}
    assert external.listed("shop") == [("", "NEW", "file"), ("", "PASSWORD", "file"), ("", "TOKEN", "env")]


def test_what_a_directory_leaves_out_is_logged_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    mounted = tmp_path / "mounted"
    (mounted / "..data").mkdir(parents=True)
    for name in ("TOKEN", "db-password", "key.json"):
        (mounted / name).write_text("a")
    (mounted / "DANGLING").symlink_to("..data/DANGLING")
    text = f'[shop]\n"*" = {{directory = "{mounted}"}}\nKEY = {{file = "{mounted}/key.json"}}\n'
    external = sources(tmp_path, f'{text}["shop/n"]\n"*" = {{directory = "{mounted}-misspelt"}}\n')
    for _ in range(2):
        assert [name for _, name, _ in external.listed("shop")] == ["KEY", "TOKEN"]
    dangling, password, misspelt = (vars(record)["error"] for record in logged(caplog, external_secrets))
    assert f"{mounted}/DANGLING" in dangling
    assert f"{mounted}-misspelt" in misspelt
    advice = password.partition("; add ")[2]
    assert sources(tmp_path, text + advice).of("shop", "").keys() == {"TOKEN", "KEY", "DB_PASSWORD"}
    assert len(logged(caplog, external_secrets)) == 4


def test_a_changed_file_is_used_at_once_and_a_broken_one_is_not(tmp_path: Path) -> None:
    external = sources(tmp_path, '[shop]\nA = {env = "X"}\n')
    assert external.of("shop", "").keys() == {"A"}
    (tmp_path / "secrets.toml").write_text('[shop]\nA = {env = "X"}\nB = {env = "X"}\n["shop/n"]\nC = {env = "X"}\n')
    assert external.of("shop", "").keys() == {"A", "B"}
    assert external.of("shop", "n").keys() == {"C"}
    assert external.of("sho", "") == {}
    (tmp_path / "secrets.toml").write_text("[shop")
    assert external.of("shop", "").keys() == {"A", "B"}
    (tmp_path / "secrets.toml").unlink()
    assert external.of("shop", "").keys() == {"A", "B"}


@pytest.mark.parametrize(
    "text",
    [
        "A = 1",
        '["a/b/c"]\nA = {env = "X"}',
        "[shop]\nA = 1",
        "[shop]\nA = {}",
        '[shop]\nA = {env = "X", file = "/x"}',
        '[shop]\nA = {env = ""}',
        '[shop]\nA = {file = "relative"}',
        '[shop]\nA = {command = "vault read"}',
        "[shop]\nA = {command = []}",
        '[shop]\nA = {directory = "/x"}',
        '[shop]\n"*" = {file = "/x"}',
        '[shop]\nA-B = {env = "X"}',
    ],
)
def test_a_file_with_errors_is_refused_with_their_places(tmp_path: Path, text: str) -> None:
    file = tmp_path / "secrets.toml"
    file.write_text(f'{text}\n[other]\n1 = {{env = "X"}}\n')
    with pytest.raises(ConfigError) as refused:
        read_sources(file)
    lines = str(refused.value).splitlines()
    assert len(lines) == 2
    assert lines[1].startswith(f"{file}: other: 1: ")


def test_all_sources_are_tried_at_once(tmp_path: Path) -> None:
    meet = f"echo >> {tmp_path}/begun; until [ $(wc -l < {tmp_path}/begun) -ge 5 ]; do sleep 0.05; done"
    slow = "".join(f"OK{n} = {shell(f'{meet}; echo {n}')}\n" for n in range(5))  # each ends once all have begun
    sources(tmp_path, f"[shop]\n{slow}BAD = {shell('echo denied >&2; exit 3')}\n")
    ((place, reason),) = asyncio.run(failures(tmp_path / "secrets.toml"))
    assert place == "shop: BAD"
    assert ("exit code 3" in reason, "denied" in reason) == (True, False)  # its error output may quote a secret


# -- attempts ----------------------------------------------------------------------------------------------------------


@in_loop
async def test_p8_an_attempt_gets_the_value_and_no_stored_copy_has_it(tmp_path: Path) -> None:
    async with prime(tmp_path / "agent") as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await agent.service.catalog.put_secret("p", "", "TOKEN", "overridden")
        with_sources(agent, tmp_path, f"[p]\nTOKEN = {shell(f'echo {SECRET}')}\nOTHER = {shell('sleep 1000')}\n")
        applied = await agent.apply(PASSWORD="x{{ .secret.TOKEN }}", MOCK_DURATION_MS="gate")
        assert applied["warnings"] == []
        run_id = (await agent.submit())["id"]
        await agent.running(run_id)
        (attempt,) = agent.engine.attempts.values()
        assert attempt.spec.environment["PASSWORD"] == f"x{SECRET}"
        (manifest,) = await agent.service.queries.assets(run_id)
        assert manifest["secrets"]["PASSWORD"] == "***"
        assert not any(SECRET.encode() in data for data in stored(tmp_path / "agent" / "blobs").values())
        assert SECRET.encode() not in agent.replica.table.dump()


@in_loop
async def test_p11_a_failing_command_delays_only_the_attempts_that_use_it(tmp_path: Path) -> None:
    async with prime(tmp_path / "agent") as agent:
        script = f"test -e {tmp_path}/ready && echo {SECRET}"
        with_sources(agent, tmp_path, f"[p]\nTOKEN = {shell(script)}\n")
        await agent.apply("uses-it", PASSWORD="{{ .secret.TOKEN }}")
        await agent.apply("other")
        blocked = (await agent.submit("uses-it"))["id"]
        assert (await agent.ended((await agent.submit("other"))["id"]))["state"] == "success"
        rows = agent.replica.table.rows
        await agent.until(lambda: rows.runs[blocked].instances[0].blocked)
        explained = json.dumps(await agent.ok("GET", f"/api/v1/runs/{blocked}/explain"))
        assert "TOKEN" in explained
        assert "exit code 1" in explained
        (tmp_path / "ready").touch()
        await agent.service.catalog.put_secret("p", "", "ANOTHER", "unblocks")
        assert (await agent.ended(blocked))["state"] == "success"


@in_loop
async def test_the_secrets_of_a_project_are_listed_with_their_sources(tmp_path: Path) -> None:
    async with prime(tmp_path / "agent") as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        with_sources(agent, tmp_path, '[p]\nA = {env = "X"}\n["p/n"]\nA = {file = "/x"}\n[pp]\nB = {env = "X"}\n')
        listed = await agent.ok("GET", "/api/v1/projects/p/secrets")
        assert [(one["namespace"], one["name"], one["source"]) for one in listed["external"]] == [
            ("", "A", "env"),
            ("n", "A", "file"),
        ]
