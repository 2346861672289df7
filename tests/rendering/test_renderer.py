"""From a run to what an attempt finds: secrets where they belong, and nowhere else (P8)."""

from __future__ import annotations

import asyncio
import base64
import io
import os
import re
import subprocess
import tarfile
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.jobspec.errors import SpecError
from agent.jobspec.render.compile import Compiled, compile_instance
from agent.jobspec.timing.window import Interval
from agent.rendering import renderer
from agent.rendering.renderer import OpenedSecrets, encrypted_secrets
from agent.store.errors import BlobMissing
from agent.worker.start.attempt_folder import AttemptFolder, safe_path, shell_lines
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.framework.blobs import readable, stored

SECRET = "hunter2 and a half"
AT = datetime(2022, 7, 5, tzinfo=UTC)


async def with_secrets(agent: Prime) -> None:
    """A project p whose secret A is overridden in the namespace n, and a neighbour of nearly the same name."""
    for project in ("p", "p.n"):
        await agent.ok("PUT", f"/api/v1/projects/{project}", {})
    for project, namespace, name, value in (
        ("p", "", "A", "of the project"),
        ("p", "n", "A", SECRET),
        ("p", "", "B", "the project's alone"),
        ("p", "other", "B", "of another namespace"),
        ("p.n", "", "C", "of another project"),
    ):
        await agent.service.catalog.put_secret(project, namespace, name, value)


@in_loop
async def test_a_namespaces_secret_takes_the_place_of_the_projects(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await with_secrets(agent)
        keyring = agent.service.context.keyring
        table = agent.replica.table
        opened = OpenedSecrets(keyring, encrypted_secrets(table, "p", "n"))
        assert dict(opened) == {"A": SECRET, "B": "the project's alone"}
        assert len(opened) == 2
        assert dict(OpenedSecrets(keyring, encrypted_secrets(table, "p", "x")))["A"] == "of the project"


@in_loop
async def test_p12_work_that_ends_before_it_is_awaited_still_gives_others_their_turn(tmp_path, monkeypatch):
    submit = ThreadPoolExecutor.submit

    def submit_and_wait(threads, *args):
        work = submit(threads, *args)
        wait([work])
        return work

    async with prime(tmp_path) as agent:
        turns = []
        asyncio.get_running_loop().call_soon(turns.append, "other")
        with monkeypatch.context() as patch:
            patch.setattr(ThreadPoolExecutor, "submit", submit_and_wait)
            turns.append(await agent.service.context.renderer.in_thread("p", str, "own"))
        assert turns == ["other", "own"]


@in_loop
async def test_p8_no_stored_copy_has_ever_held_a_secret(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await with_secrets(agent)
        spec = {
            "path": "job.yaml",
            "yaml": job_yaml(
                PASSWORD="x{{ .secret.A }}", SQUEEZED='{{ .secret.A | replace " " "" }}', MOCK_OUTPUT="hi"
            ),
            "assets": {"login.txt": "dXNlcjp7eyAuc2VjcmV0LkEgfX0=", "raw.bin": "/wA="},  # user:{{ .secret.A }}
        }
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
        run = await agent.ended((await agent.submit())["id"])
        assert run["state"] == "success"
        (manifest,) = await agent.service.queries.assets(run["id"])
        assert manifest["secrets"] == {"PASSWORD": "***", "SQUEEZED": "***"}
        assert manifest["assets"] == {"login.txt": "user:***", "raw.bin": None}
        assert len(stored(tmp_path / "blobs")) >= 4
        blobs = [readable(path) for path in (tmp_path / "blobs").rglob("*") if path.is_file()]
        for value in (SECRET.encode(), SECRET.replace(" ", "").encode()):
            assert not any(value in data for data in blobs)


@in_loop
async def test_what_was_compiled_is_given_with_the_real_secret_to_the_attempt_alone(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await with_secrets(agent)
        await agent.apply(PASSWORD="x{{ .secret.A }}", MOCK_DURATION_MS="gate")
        run = await agent.submit()
        await agent.running(run["id"])
        row = agent.replica.run(run["id"])
        assert row is not None
        renders = agent.service.context.renderer
        sealed = encrypted_secrets(agent.replica.table, "p", "n")
        assert renders.compile(row, "container", sealed).secrets == {"PASSWORD": f"x{SECRET}"}
        masked = renders.compile(row, "container", sealed, masked=True)
        assert masked.secrets == {"PASSWORD": "x***"}
        assert renders.store(masked) == renders.store(masked) == (row.instances[0].attempts[0].compiled,)
        assert SECRET not in repr(renders.compile(row, "container", sealed))
        with pytest.raises(BlobMissing):
            renders.bundle("0" * 64)


@pytest.mark.parametrize(
    ("text", "times", "value"),
    [
        ("{{ .DSTART }}", 1, "T"),
        ("x{{ .secret.A }}", 2, SECRET),
        ("{{ toJson . }}", 2, SECRET),
        ("{{ len .secret }}", 2, "2"),
    ],
)
@in_loop
async def test_p8_what_depends_on_no_secret_is_rendered_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, times: int, value: str
) -> None:
    rendered = []
    monkeypatch.setattr(
        renderer, "compile_instance", lambda *args, **named: rendered.append(1) or compile_instance(*args, **named)
    )
    async with prime(tmp_path) as agent:
        await with_secrets(agent)
        await agent.apply(VALUE=text, MOCK_DURATION_MS="gate")
        run = await agent.submit()
        await agent.running(run["id"])
        row = agent.replica.run(run["id"])
        assert row is not None
        rendered.clear()
        sealed = encrypted_secrets(agent.replica.table, "p", "n")
        found = agent.service.context.renderer.compile(row, "container", sealed)
        assert value in {**found.environment, **found.secrets}["VALUE"]
        assert len(rendered) == times


ONLY_REAL = '{{ if ne .secret.A "***" }}{{ dateFromStr "" "" .secret.A }}{{ end }}'


@in_loop
async def test_p8_p11_what_only_a_secrets_value_makes_wrong_is_told_without_it_and_waits_for_another(
    tmp_path: Path,
) -> None:
    async with prime(tmp_path) as agent:
        await with_secrets(agent)
        asset = base64.b64encode(ONLY_REAL.encode()).decode()
        spec = {"path": "job.yaml", "yaml": job_yaml(WHEN=ONLY_REAL), "assets": {"q.sql": asset}}
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
        run_id = (await agent.submit())["id"]
        await agent.until(lambda: agent.replica.table.rows.runs[run_id].instances[0].blocked)
        run = (await agent.ok("GET", f"/api/v1/runs/{run_id}"))["run"]
        (attempt,) = run["instances"][0]["attempts"]
        assert "task.config.WHEN" in attempt["message"]
        assert "q.sql:1:31: dateFromStr" in attempt["message"]
        assert "hunter2" not in str(run)
        await agent.service.catalog.put_secret("p", "n", "A", "2026-01-01T00:00:00Z")
        ended = await agent.ended(run_id)
        assert [one["reason"] for one in ended["instances"][0]["attempts"]] == ["blocked", None]


@in_loop
async def test_what_is_wrong_without_the_secrets_as_well_is_told_in_full(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await with_secrets(agent)
        await agent.apply(USED="{{ .secret.B }}", MOCK_DURATION_MS="gate")
        run = await agent.submit()
        await agent.running(run["id"])
        row = agent.replica.run(run["id"])
        assert row is not None
        await agent.service.catalog.delete_secret("p", "", "B")
        for masked in (False, True):
            with pytest.raises(SpecError, match=r"\bB\b"):
                agent.service.context.renderer.compile(
                    row, "container", encrypted_secrets(agent.replica.table, "p", "x"), masked=masked
                )


def compiled(files: dict[str, bytes]) -> Compiled:
    return Compiled(
        instance="task",
        window=Interval(AT, AT),
        environment={"PLAIN": "it's"},
        secrets={"PASSWORD": SECRET},
        files=files,
    )


def test_the_folder_of_an_attempt_holds_what_the_attempt_finds(tmp_path: Path) -> None:
    attempt = AttemptFolder(tmp_path / "run" / "task" / "1")
    for _ in range(2):  # the second time as after a crash
        attempt.fill(compiled({"a/b.sql": b"select", "c": b"\xff"}))
    into = attempt.directory / "in"
    assert (into / "a" / "b.sql").read_bytes() == b"select"
    assert (into / ".env").read_text() == "PLAIN='it'\\''s'\n"
    assert (into / ".secret").read_text() == f"PASSWORD='{SECRET}'\n"


def test_an_attempt_gets_its_folder_while_that_of_another_is_removed(tmp_path: Path) -> None:
    def come_and_go(number: int) -> None:
        attempt = AttemptFolder(tmp_path / "run" / "task" / str(number))
        for _ in range(300):
            attempt.fill(compiled({}))
            attempt.remove(tmp_path)

    with ThreadPoolExecutor() as threads:
        list(threads.map(come_and_go, (1, 2)))
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("umask", [0o022, 0o077])
def test_p8_an_image_of_any_user_can_read_all_and_no_user_of_the_host_comes_this_far(
    tmp_path: Path, umask: int
) -> None:
    attempt = AttemptFolder(tmp_path / "run" / "task" / "1")
    before = os.umask(umask)
    try:
        attempt.fill(replace(compiled({"a/b.sql": b"select", "tool": b""}), executable=frozenset({"tool"})))
    finally:
        os.umask(before)
    found = {path.name: path.stat().st_mode & 0o777 for path in (attempt.directory, *attempt.directory.rglob("*"))}
    assert found == {
        "1": 0o755, "in": 0o755, "a": 0o755, "b.sql": 0o644, "tool": 0o755, ".env": 0o644, ".secret": 0o644,
        "out": 0o777,
    }  # fmt: skip
    with tarfile.open(fileobj=io.BytesIO(b"".join(attempt.packed()))) as packed:
        assert {entry.name for entry in packed if entry.mode & 0o111} == {"tool"}
    assert attempt.directory.parent.stat().st_mode & 0o777 == 0o700


def test_p8_what_is_there_already_is_not_where_the_secrets_go(tmp_path: Path) -> None:
    attempt = AttemptFolder(tmp_path / "run" / "task" / "1")
    into = attempt.directory / "in"
    into.mkdir(parents=True)
    for name in (".env", ".secret"):
        (into / name).write_text("old and long" * 100)
    attempt.fill(compiled({}))
    assert (into / ".secret").read_text() == f"PASSWORD='{SECRET}'\n"
    elsewhere = tmp_path / "elsewhere"
    (into / ".secret").unlink()
    (into / ".secret").symlink_to(elsewhere)
    attempt.fill(compiled({}))
    assert not elsewhere.exists()
    assert not (into / ".secret").is_symlink()


def test_p8_scrubbing_removes_all_that_may_hold_secrets_and_leaves_the_output(tmp_path: Path) -> None:
    attempt = AttemptFolder(tmp_path / "run" / "task" / "1")
    attempt.fill(compiled({"login": SECRET.encode()}))
    (attempt.directory / "out" / "result").touch()
    for _ in range(2):
        attempt.scrub()
    assert [path.name for path in attempt.directory.rglob("*")] == ["out", "result"]


def test_removing_an_attempt_leaves_other_attempts_and_the_root(tmp_path: Path) -> None:
    root = tmp_path / "attempts"
    first, second = (AttemptFolder(root / "run" / "task" / number) for number in "12")
    for attempt in (first, second):
        attempt.fill(compiled({}))
    first.remove(root)
    assert second.directory.is_dir()
    second.remove(root)
    assert root.is_dir()
    assert list(root.iterdir()) == []
    second.remove(root)
    assert root.is_dir()


@pytest.mark.parametrize("replaced", ["run/task/1", "run/task", "run"])
@pytest.mark.parametrize("by", ["link", "link to nothing", "file", "pipe"])
def test_what_stands_in_the_place_of_an_attempts_directory_is_removed_and_not_followed(
    tmp_path: Path, by: str, replaced: str
) -> None:
    root, elsewhere = tmp_path / "attempts", tmp_path / "elsewhere"
    AttemptFolder(elsewhere / "task" / "1").fill(compiled({"a": b"kept"}))
    AttemptFolder(elsewhere).fill(compiled({"a": b"kept"}))
    before = sorted(elsewhere.rglob("*"))
    place = root / replaced
    place.parent.mkdir(parents=True)
    if by == "link":
        place.symlink_to(elsewhere)
    elif by == "link to nothing":
        place.symlink_to(tmp_path / "nothing")
    elif by == "file":
        place.touch()
    else:
        os.mkfifo(place)
    attempt = AttemptFolder(root / "run" / "task" / "1")
    if replaced == "run/task/1":
        attempt.scrub()
    attempt.remove(root)
    assert list(root.iterdir()) == []
    assert sorted(elsewhere.rglob("*")) == before


def test_what_stands_in_the_place_of_what_an_attempt_was_given_is_removed_and_not_followed(tmp_path: Path) -> None:
    attempt = AttemptFolder(tmp_path / "run" / "task" / "1")
    attempt.directory.mkdir(parents=True)
    (tmp_path / "elsewhere").mkdir()
    (attempt.directory / "in").symlink_to(tmp_path / "elsewhere")
    attempt.scrub()
    assert list(attempt.directory.iterdir()) == []
    assert (tmp_path / "elsewhere").is_dir()


@pytest.mark.parametrize("path", ["../x", "a/../../x", "..", "/etc/passwd", "", ".", "a\0b"])
def test_p8_a_path_that_leaves_its_folder_is_refused(tmp_path: Path, path: str) -> None:
    with pytest.raises(ValueError, match=re.escape(repr(path))):
        safe_path(path)
    attempt = AttemptFolder(tmp_path / "1")
    with pytest.raises(ValueError, match=re.escape(repr(path))):
        attempt.fill(compiled({path: b"x"}))


@pytest.mark.parametrize("path", ["a", "a/b.sql", "...", "a..b/c", "./a"])
def test_a_path_below_its_folder_is_taken(path: str) -> None:
    assert str(safe_path(path)) == path.removeprefix("./")


@given(st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"])))
def test_quoting_leaves_no_way_out_of_the_quotes(value: str) -> None:
    line = shell_lines({"KEY": value}).removesuffix("\n")
    inner = line.removeprefix("KEY='").removesuffix("'")
    pieces = inner.split("'\\''")
    assert "'".join(pieces) == value
    assert not any("'" in piece for piece in pieces)


def test_a_shell_reads_back_what_was_quoted() -> None:
    values = {"A": "it's", "B": '$HOME `id` \\ "x"', "C": "two\nlines\n", "D": "", "E": "'';rm -rf x;'"}
    script = shell_lines(values) + 'printf "%s\\0" "$A" "$B" "$C" "$D" "$E"'
    done = subprocess.run(["sh", "-c", script], capture_output=True, check=True)
    assert done.stdout.decode().split("\0")[:-1] == list(values.values())


@pytest.mark.parametrize("is_local", [True, False])
def test_p8_the_folder_of_a_python_task_has_no_secrets(tmp_path: Path, is_local: bool) -> None:
    attempt = AttemptFolder(tmp_path / "1")
    for _ in range(2):  # as after a start on a full disk
        attempt.fill(replace(compiled({}), programs={"programs/python_start.py": b""}), is_local=is_local)
    assert not any(SECRET in file.read_text() for file in attempt.directory.rglob("*") if file.is_file())
    attempt.scrub()
    assert sorted(path.name for path in attempt.directory.iterdir()) == [".env", "out"]  # the first is empty
