"""What a pack of artifacts gets from a folder that a task controls."""

from __future__ import annotations

import base64
import io
import os
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import pytest

from agent.worker.artifacts import packer as packers
from agent.worker.artifacts.originals import ATTEMPTS_MAX, Originals
from agent.worker.artifacts.packer import Packer, packed
from agent.worker.artifacts.search import UNREADABLE, Match, Root, Search, SearchCutShort
from executors.privileges import User
from prime._downloads import DownloadFolder
from prime._path_patterns import PathPatterns
from tests.project.trees import write

SECRET = "correct-horse-battery"


class Pack:
    """The result of packing everything in some subfolders of a folder."""

    def __init__(
        self,
        folder: Path,
        *patterns: str,
        secrets: Sequence[str] = (),
        user: User | None = None,
        places: Sequence[str] = ("",),
        room_bytes: int = 2**30,
        keep: Callable[[str, Iterator[bytes]], None] | None = None,
    ) -> None:
        data = io.BytesIO()
        self.packer = Packer(data, secrets, user, room_bytes, lambda: None, keep=keep)
        roots = [Root(folder, (place,) if place else (), place) for place in places]
        for match in Search(PathPatterns.of(patterns or ["**"]), user, lambda: None).matches(roots):
            self.packer.add(match)
        manifest = self.packer.manifest
        self.files = {one.path: data.getvalue()[one.offset : one.offset + one.size] for one in manifest.files}
        self.masked = [one.path for one in manifest.files if one.masked]
        self.omitted = {one.path: one.reason for one in manifest.omitted}
        assert len(data.getvalue()) == sum(map(len, self.files.values()))  # nothing of an omitted file stays


def test_only_regular_files_are_read_and_no_link_is_followed(tmp_path: Path) -> None:
    write(tmp_path, {"outside/private": "no", "task/a": "yes", "task/empty": ""})
    (tmp_path / "task/link").symlink_to(tmp_path / "outside/private")
    (tmp_path / "task/logs").symlink_to(tmp_path / "outside")
    (tmp_path / "replaced").symlink_to(tmp_path / "outside")
    os.mkfifo(tmp_path / "task/pipe")
    pack = Pack(tmp_path, "a", "empty", "link", "logs/private", "pipe", "private", places=["task", "replaced"])
    assert (pack.files, sorted(pack.omitted)) == ({"a": b"yes", "empty": b""}, ["link", "logs", "pipe"])


def test_primes_own_files_are_left_out_even_if_a_pattern_names_them(tmp_path: Path) -> None:
    own = (".secret", "in/.secret", "in/.env", "in/.values/0", "in/.prime-params/a/b", "out/value", "out/outputs.json")
    write(tmp_path, dict.fromkeys((*own, "out/sub/value", "in/.coverage"), "x"))
    assert [*Pack(tmp_path, "**", "**/.*").files] == ["in/.coverage", "out/sub/value"]


def test_files_that_the_tasks_user_cannot_read_are_omitted(tmp_path: Path) -> None:
    write(tmp_path, {"open": "yes", "closed": "no", "shut/open": "no"})
    for name, mode in {".": 0o755, "open": 0o644, "closed": 0o640, "shut": 0o750, "shut/open": 0o644}.items():
        (tmp_path / name).chmod(mode)
    pack = Pack(tmp_path, user=User("task", os.geteuid() + 1, os.getegid() + 1, [os.getegid() + 1], ""))
    assert (pack.files, pack.omitted) == ({"open": b"yes"}, {"closed": UNREADABLE, "shut": UNREADABLE})


def test_text_is_masked_and_other_files_with_a_secret_are_omitted(tmp_path: Path) -> None:
    filler = b"x" * (256 * 1024 - 5)  # the secret crosses two reads
    contents = {
        "across.txt": filler + SECRET.encode() + b"\n",
        "encoded.txt": base64.b64encode(SECRET.encode()),
        "late-nul.bin": SECRET.encode() + filler * 2 + b"\0",
        "resembles.bin": b"\0" + SECRET[:9].encode(),
        "utf16.csv": f"a,{SECRET}\n".encode("utf-16"),
        f"{SECRET}.txt": b"its name",
    }
    for name, content in contents.items():
        (tmp_path / name).write_bytes(content)
    pack = Pack(tmp_path, secrets=[SECRET])
    assert (pack.masked, sorted(pack.omitted)) == (
        ["across.txt", "encoded.txt"],
        ["***.txt", "late-nul.bin", "utf16.csv"],
    )
    assert (pack.files["across.txt"], pack.files["resembles.bin"]) == (filler + b"***\n", contents["resembles.bin"])
    assert b"***" in pack.files["encoded.txt"]


def test_unless_that_is_allowed_only_logs_are_masked_and_other_text_is_withheld(tmp_path: Path) -> None:
    write(tmp_path / "task", {"a.log": SECRET, "b/c.csv": "pin,1234", "d.csv": "id,12345", "e.bin": "\0 1234 "})
    originals = Originals(tmp_path / "withheld")
    pack = Pack(tmp_path / "task", secrets=[SECRET, "1234"], keep=partial(originals.keep, "first"))
    assert pack.files == {"a.log": b"***", "d.csv": b"id,12345", "e.bin": b"\0 1234 "}
    assert ([*pack.omitted], pack.packer.withheld) == (["b/c.csv"], ("b/c.csv", "1234"))
    assert (originals.folder_of("first") / "b/c.csv").read_text() == "pin,1234"


def test_only_the_originals_of_the_latest_attempts_are_kept(tmp_path: Path) -> None:
    originals = Originals(tmp_path)
    for number in range(ATTEMPTS_MAX + 2):
        originals.keep(str(number), "a.csv", [b"a"])
        os.utime(originals.folder_of(str(number)), (number, number))
    assert sorted(int(folder.name) for folder in tmp_path.iterdir()) == [*range(2, ATTEMPTS_MAX + 2)]


def test_the_secret_of_a_step_that_starts_during_the_packing_is_masked(tmp_path: Path) -> None:
    secrets = set[str]()

    def matches() -> Iterator[Match]:
        secrets.add(SECRET)
        write(tmp_path, {"late.txt": SECRET})
        return Search(PathPatterns.of(["*"]), None, lambda: None).matches([Root(tmp_path, (), "")])

    data = io.BytesIO()
    packed(partial(Packer, data, user=None, room_bytes=2**30, check=lambda: None), matches, secrets.copy)
    assert data.getvalue() == b"***"


def test_names_that_would_control_a_terminal_or_collide_are_omitted(tmp_path: Path) -> None:
    names = ("a/\x1b[2Jx", "a/line\nbreak", "a/\u202egpj.exe", os.fsdecode(b"a/\xff"), "a/été 1.csv", "a/x", "b/x/y")
    write(tmp_path, dict.fromkeys(names, "1"))
    pack = Pack(tmp_path, places=["a", "b"])
    assert ([*pack.files], len(pack.omitted)) == (["x", "été 1.csv"], 5)
    assert all(path.isprintable() for path in pack.omitted)


def test_files_beyond_a_limit_are_omitted_and_smaller_ones_still_fit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(packers, "FILES_MAX", 2)
    write(tmp_path, {"b": "1" * 11, **{f"c{number:03}": "1" for number in range(110)}})
    with (tmp_path / "a").open("wb") as sparse:
        sparse.truncate(packers.BYTES_MAX + 1)
    pack = Pack(tmp_path, room_bytes=10)
    assert ([*pack.files], len(pack.omitted), pack.packer.manifest.more_omitted) == (["c000", "c001"], 100, 10)
    assert len(pack.packer.limits_reached) == 3


def test_a_large_folder_does_not_crowd_out_the_file_beside_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packers, "FILES_MAX", 2)
    write(tmp_path, {"logs/1": "", "logs/2": "", "report.txt": ""})
    assert Pack(tmp_path).files.keys() == {"report.txt", "logs/1"}


def test_a_search_that_was_cut_short_is_listed_as_an_omission() -> None:
    def matches() -> Iterator[Match]:
        raise SearchCutShort("too many")

    packer = packed(partial(Packer, io.BytesIO(), user=None, room_bytes=0, check=lambda: None), matches, set)
    assert [one.reason for one in packer.manifest.omitted] == ["too many"]


def test_a_file_that_is_being_read_when_the_time_ends_is_omitted(tmp_path: Path) -> None:
    def too_late() -> None:
        raise SearchCutShort("too late")

    write(tmp_path, {"a": "1"})
    packer = Packer(io.BytesIO(), [SECRET], None, 99, too_late)
    matches = Search(PathPatterns.of(["a"]), None, lambda: None).matches([Root(tmp_path, (), "")])
    with pytest.raises(SearchCutShort):
        packer.add(next(matches))
    assert (packer.manifest.files, [one.path for one in packer.manifest.omitted]) == ([], ["a"])


@pytest.mark.parametrize(
    ("instance", "path"), [("..", "a"), ("s", "../../a"), ("s", "/a"), ("s", "link/a"), ("s", "to")]
)
def test_a_download_never_writes_outside_its_folder_or_through_a_link(tmp_path: Path, instance: str, path: str) -> None:
    write(tmp_path, {"outside/a": "old", "dir/s/other": ""})
    (tmp_path / "dir/s/link").symlink_to(tmp_path / "outside")
    (tmp_path / "dir/s/to").symlink_to(tmp_path / "outside/a")
    with (
        pytest.raises(OSError, match=r"not valid|link"),
        DownloadFolder(tmp_path / "dir").file(instance, path, 3) as file,
    ):
        file.write(b"new")
    assert ((tmp_path / "outside/a").read_text(), (tmp_path / "a").exists()) == ("old", False)


def test_an_incomplete_download_replaces_nothing(tmp_path: Path) -> None:
    write(tmp_path, {"s/a": "old"})
    with pytest.raises(OSError, match="2 of"), DownloadFolder(tmp_path).file("s", "a", 3) as file:
        file.write(b"ne")
    assert [(path.name, path.read_text()) for path in (tmp_path / "s").iterdir()] == [("a", "old")]
