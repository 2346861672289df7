"""How the process of a function ends: the files that it returns or leaves, and a stop."""

from __future__ import annotations

import json
import signal
import subprocess

import pytest

from agent.util.value_file import header_of
from prime import _values
from prime._contract import CALL_FILE, STOPPED
from tests.plugins.attempts import Host, finish

FUNCTIONS = """
import asyncio, functools, multiprocessing, os, signal, sqlite3, sys, tempfile, threading, time
from pathlib import Path
import prime

def files():
    Path("exports").mkdir()
    for name in ("exports/a", "shop.db"):
        Path(name).write_text("kept")
    with tempfile.TemporaryDirectory() as folder, tempfile.NamedTemporaryFile("w") as file:
        found = [prime.File("exports"), prime.File(folder), prime.File(f"{folder}/a"), prime.File(file.name)]
        Path(folder, "a").write_text("late")
        file.write("buffered")
        return found

def deleted():
    (file := prime.File("old.csv")).path.write_text("outdated")
    file.path.unlink()
    return file

def wait():
    print("waits")
    while True:
        time.sleep(0.05)

def plain():
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[600])
    child.start(), child.terminate(), child.join()
    assert child.exitcode == -signal.SIGTERM
    try:
        wait()
    except Exception:
        print("caught")
    finally:
        signal.raise_signal(signal.SIGTERM)
        print("released")

async def awaited():
    try:
        print("waits")
        while True:
            await asyncio.sleep(0.05)
    finally:
        await asyncio.sleep(0)
        print("released")

async def between_steps():
    def stop(frame, event, _):
        if (event, frame.f_code.co_name) == ("call", "_run"):  # the loop has taken the next step from its queue
            sys.setprofile(None)
            signal.getsignal(signal.SIGTERM)(signal.SIGTERM, frame)
    signal.alarm(60)
    try:
        sys.setprofile(stop)
        await asyncio.sleep(0)
        await asyncio.sleep(600)
    finally:
        print("released")

def swallows():
    try:
        wait()
    except BaseException:
        print("released")
    return "half of the rows"

def handles():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("released"))
    wait()

def writes():
    reading, writing = os.pipe()
    threading.Thread(target=lambda: (os.read(reading, 1), print("waits"))).start()
    try:
        os.write(writing, bytes(2**22))
    finally:
        time.sleep(1.2)
        print("released")

def queries():
    database = sqlite3.connect(":memory:")
    database.create_function("say", 1, functools.partial(os.write, 1))  # no code in Python, which would see the stop
    count = "WITH RECURSIVE numbers(n) AS (SELECT say(?) UNION ALL SELECT 1 FROM numbers) SELECT sum(n) FROM numbers"
    try:
        database.execute(count, [b"waits\\n"])
    finally:
        print("released")

def finishes():
    def handle(*_):
        signal.signal(signal.SIGTERM, before)
        time.sleep(1.2)
        sys.exit("released")
    before = signal.signal(signal.SIGTERM, handle)
    wait()
"""


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Host:
    return Host(tmp_path_factory.mktemp("functions"))


def start(host: Host, name: str) -> subprocess.Popen[str]:
    files = {"work.py": FUNCTIONS, CALL_FILE: json.dumps({"function": f"work:{name}", "arguments": {}})}
    return host.start("python", files, FILE="-m prime._task", PRIME_CALL="", PRIME_VALUES="{}")


def test_temporary_files_arrive_with_their_last_bytes_and_only_unreturned_ones_are_named(host: Host) -> None:
    code, output = finish(start(host, "files"))
    assert (code, output.split()[:2], len(output.splitlines())) == (0, ["warning:", "shop.db"], 1), output
    (value,) = (host.attempts[-1] / "out").iterdir()
    with value.open("rb") as file:
        paths = [one.path for one in _values.load(file, host.root)]
    assert [(path / "a" if path.is_dir() else path).read_text() for path in paths] == [
        "kept",
        "late",
        "late",
        "buffered",
    ]


def test_a_file_that_the_function_itself_has_deleted_is_gone(host: Host) -> None:
    assert finish(start(host, "deleted"))[0] == 0
    header = header_of((host.attempts[-1] / "out/value").read_bytes())
    assert ("old.csv" in header.gone, header.by_code) == (True, True)


@pytest.mark.parametrize(
    ("name", "code"),
    [("plain", -15), ("awaited", -15), ("swallows", -15), ("handles", 1), ("writes", -15), ("finishes", 1)],
)
def test_a_stopped_function_cleans_up_and_never_succeeds(host: Host, name: str, code: int) -> None:
    with start(host, name) as attempt:
        assert attempt.stdout.readline() == "waits\n"
        attempt.send_signal(signal.SIGTERM)
        assert finish(attempt) == (code, "released\n")
    assert not (host.attempts[-1] / "out/value").exists()


def test_a_stop_between_two_steps_of_a_coroutine_lets_it_clean_up(host: Host) -> None:
    assert finish(start(host, "between_steps")) == (-15, "released\n")


def test_a_function_that_cannot_react_to_a_stop_ends_without_its_finally(host: Host) -> None:
    with start(host, "queries") as attempt:
        assert attempt.stdout.readline() == "waits\n"
        attempt.send_signal(signal.SIGTERM)
        try:
            assert attempt.wait(60) == STOPPED
        finally:
            attempt.kill()
        assert "released" not in attempt.stdout.read()
