"""What an agent keeps of the value that a function has written, also from a pod."""

import asyncio
import contextlib
import io
import json
import socket
from datetime import date
from types import SimpleNamespace

import msgspec
import pytest

import prime
from agent.jobspec.task_outputs import explained_outputs
from agent.store.errors import ValueGone
from agent.util.value_file import PIECE_BYTES, Held, header_of
from agent.worker.results.output_collector import collect
from agent.worker.results.value_collector import HEAD_BYTES
from prime import _packed, _transfer, _values
from tests.jobspec.searches import named, passwords

MIB = 1024 * 1024
SECRET = 'hunter"2'


@pytest.fixture
def attempt(tmp_path):
    (tmp_path / "run" / "out").mkdir(parents=True)
    return tmp_path / "run"


def collected(attempt, value, secrets=()):
    _values.write(attempt, value)
    return collect(attempt.parent, attempt, lambda: passwords(*secrets))


def stored(large):
    async def store(held, read, _opener):
        got.extend([read(at, PIECE_BYTES) for at in range(0, held.size, PIECE_BYTES)])
        return held

    got, run = [], SimpleNamespace(project="p", namespace="n", job="j", id="r", scheduled_at_ms=0)
    return asyncio.run(large.store(SimpleNamespace(store=store), run, 0)), b"".join(got)


def test_templates_read_the_small_json_of_a_large_value(attempt):
    value = {"rows": 3, "day": date.min, "data": bytes(5 * MIB)}
    blob, file = stored(collected(attempt, value).large)
    assert explained_outputs(blob) == ({"rows": 3, "day": "0001-01-01", "data": "5242880 bytes"}, "")
    assert _values.load(io.BytesIO(file)) == value
    assert "only functions" in explained_outputs(stored(collected(attempt, "x" * MIB).large)[0])[1]


@pytest.mark.parametrize(
    "value", [{"a": [f"x{SECRET}"]}, {SECRET: 1}, (SECRET,), SECRET.encode(), ["ab"], [123], SECRET + "x" * 2 * MIB]
)
def test_a_value_with_a_secret_is_gone_as_a_whole(attempt, value):
    outputs = collected(attempt, value, [SECRET, "ab", "123"])
    assert (b"hunter" in outputs.data, "secret" in outputs.note, explained_outputs(outputs.data)[0]) == (
        False,
        True,
        {},
    )


def test_a_secret_is_found_across_two_pieces(attempt):
    head = len(b"".join(_values.pack(bytes(2 * PIECE_BYTES)))) - 2 * PIECE_BYTES
    value = bytes(PIECE_BYTES - head - 3) + SECRET.encode()
    with pytest.raises(ValueGone, match="secret"):
        stored(collected(attempt, value.ljust(2 * PIECE_BYTES), [SECRET]).large)


@pytest.mark.parametrize("edge", [PIECE_BYTES, HEAD_BYTES])
@pytest.mark.parametrize("shift", range(-6, 2))
def test_a_plain_setting_is_told_from_a_longer_number_wherever_a_file_is_cut(attempt, edge, shift):
    size = 2 * max(PIECE_BYTES, HEAD_BYTES)
    head = len(b"".join(_values.pack(bytes(size)))) - size

    def is_kept(text):
        _values.write(attempt, (bytes(edge - head + shift) + text).ljust(size))
        large = collect(attempt.parent, attempt, lambda: named(DB_PORT="5432")).large
        with contextlib.suppress(ValueGone):
            return large is not None and text in stored(large)[1]
        return False

    assert [is_kept(text) for text in (b"15432", b"54321", b":5432/")] == [True, True, False]


def test_a_rejection_names_the_secret_and_the_way_to_a_plain_setting(attempt):
    _values.write(attempt, [{"id": 5432}])
    note = collect(attempt.parent, attempt, lambda: named(DB_PORT="5432")).note
    assert ("DB_PORT" in note, "`variables`" in note, "5432" in note) == (True, True, False)


def test_the_syntax_and_the_tags_of_a_value_are_no_secrets(attempt):
    assert collected(attempt, [True, None, "abc", b"abc"], ["true", "null", "ab", "0", "v"]).note == ""


@pytest.mark.parametrize(
    "header",
    [
        {"held": msgspec.to_builtins(Held("0" * 32, "p", "other", "j", "r", 0, 0, 1))},
        {"size": 7},
        {"tree": 99},
        {"items": [99]},
        {"about": 1},
    ],
)
def test_a_task_cannot_write_a_reference_or_a_false_header(attempt, header):
    (attempt / "out" / "value").write_bytes(_packed.MAGIC + json.dumps(header).encode() + b"\n1")
    kept = header_of(collect(attempt.parent, attempt, passwords).data)
    assert (kept.held, "format" in kept.gone) == (None, True)


def test_another_task_may_have_a_file_of_that_name(attempt):
    (attempt / "out" / "value").write_text("42")
    (attempt / "out" / "outputs.json").write_text('{"a": 1}')
    assert collect(attempt.parent, attempt, passwords).data == b'{"a":1}'


def test_a_value_beyond_the_limit_is_gone_and_names_the_cure(attempt):
    with (attempt / "sparse").open("wb") as file:
        file.truncate(257 * MIB)
    assert "store=" in collected(attempt, prime.File(attempt / "sparse")).note


@pytest.mark.parametrize("value", [None, "x" * (4095 - len('{"return_value":""}')), (date.min, b"\xff" * 2000)])
def test_a_pod_returns_a_small_value_without_a_route_to_its_agent(attempt, monkeypatch, value):
    monkeypatch.setenv("PRIME_VALUE_ROOM", "4095")
    monkeypatch.setenv("OPTIMUS_HOST", "")
    blob = collected(attempt, value).data
    assert len((attempt / "out" / "outputs.json").read_text().encode()) <= 4095
    assert (_values.load(io.BytesIO(blob)) if header_of(blob) else _values.decode(json.loads(blob))) == value
    with pytest.raises(prime.Fail, match="--kubernetes-callback-host"):
        collected(attempt, "x" * 4096)


def test_a_pod_that_cannot_send_its_value_fails_so_that_a_retry_can_p13(attempt, monkeypatch):
    monkeypatch.setenv("PRIME_VALUE_ROOM", "4095")
    monkeypatch.setattr(_transfer, "UPLOAD_S", 0)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("OPTIMUS_HOST", f"http://127.0.0.1:{closed.getsockname()[1]}/capability")
        with pytest.raises(OSError, match=r"127\.0\.0\.1"):
            collected(attempt, "x" * 4096)


@pytest.mark.parametrize(
    ("mended_s", "end_s", "is_gone"), [(200, 999, False), (400, 999, True), (20, 60, False), (70, 60, True)]
)
def test_an_upload_is_repeated_for_five_minutes_within_the_timeout(tmp_path, monkeypatch, mended_s, end_s, is_gone):
    (bucket := tmp_path / "bucket").touch()  # no folder can be made in it
    (tmp_path / "out").mkdir()
    pauses = []

    def sleep(seconds):
        pauses.append(seconds)
        if sum(pauses) > mended_s:
            bucket.unlink()

    monkeypatch.setattr(
        _transfer, "time", SimpleNamespace(sleep=sleep, monotonic=lambda: sum(pauses), time=lambda: sum(pauses))
    )
    monkeypatch.setenv("PRIME_DEADLINE", str(end_s))
    monkeypatch.setenv("PRIME_STORE", str(bucket))
    monkeypatch.setenv("PRIME_RUN_ID", "r")
    packed = _values.pack(bytes(2**21))
    header = _transfer.leave(tmp_path, packed).header
    assert ("gone" in header, sum(pauses) < end_s) == (is_gone, True)
    if not is_gone:
        with _transfer.downloaded(header, tmp_path) as file:
            assert file.read() == b"".join(packed)
    pauses.clear()
    monkeypatch.setenv("PRIME_STORE", "no-such-scheme://bucket")
    assert ("gone" in _transfer.leave(tmp_path, packed).header, pauses) == (True, [])
