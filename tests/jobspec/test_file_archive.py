"""The key `files` in a job, and the format of its archives."""

from __future__ import annotations

import hashlib
import json
import random
import zlib
from collections.abc import Collection

import msgspec
import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.errors import ArchiveError, ArchiveTooLarge
from agent.jobspec.file_archive import (
    LISTING_BYTES_MAX,
    MARK,
    PIECE_BYTES,
    Listing,
    Member,
    Unpacker,
    changed_files,
    check_packed_size,
    files_problems,
    pack,
)
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.limits import ARCHIVE_BYTES_MAX, ENTRIES_MAX, FILES_BYTES_MAX, FILES_MAX
from tests.project.trees import handmade

JOB = "version: 3\nname: load\nowner: me\ntask: {name: shell}\n"
SHA_OF_X = hashlib.sha256(b"x").hexdigest()


def parsed(own: object = None, *inherited: object) -> ParsedJob:
    parents = [("this.yaml", json.dumps({"files": entries})) for entries in inherited]
    return parse_job(f"{JOB}files: {json.dumps(own)}\n", "job.yaml", parents)


def listing(*paths: str, size: int = 0) -> Listing:
    return Listing.of([Member(path, size, executable=False, digest="") for path in paths])


@pytest.mark.parametrize(
    ("lists", "expected"),
    [
        (
            [["lib/", "a//./b", "./main.py", ".", "./", ".hidden", "lib"]],
            ("lib", "a/b", "./main.py", ".", "./", ".hidden"),
        ),
        ([None, ["lib"]], ("lib",)),
        ([["./main.py", "lib"], ["lib/"], ["seeds"]], ("./main.py", "lib", "seeds")),
        ([[], ["lib"], ["seeds"]], ()),
    ],
)
def test_entries_are_normalised_and_added_to_the_inherited_ones(lists: list[object], expected: object) -> None:
    job = parsed(*lists).job
    assert job is not None
    assert job.files == expected
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize("entry", ["../lib", "./../lib", "a/../b", "/etc", "/", "", " ", "a\nb", "x" * 256])
def test_an_entry_that_is_no_path_in_the_project_is_refused_at_its_place(entry: str) -> None:
    found = parsed(["lib", entry])
    assert found.job is None
    assert {(problem.key, problem.line, problem.column) for problem in found.problems} == {("files[1]", 5, 16)}


def test_a_job_has_a_limited_number_of_entries() -> None:
    assert parsed([f"f{n}" for n in range(ENTRIES_MAX)]).job is not None
    assert [problem.key for problem in parsed([f"f{n}" for n in range(ENTRIES_MAX + 1)]).problems] == ["files"]


def test_the_blobs_of_a_job_without_files_do_not_have_the_key() -> None:
    job = parsed().job
    assert job is not None
    bundle = bundles.Bundle(job=job, project="p", namespace="n", plugins={})
    assert b"files" not in msgspec.json.encode(JobBlob(job)) + bundles.encode(bundle)
    assert JobBlob(job, {"a": "1"}, files={"lib": "2"}).blobs == ("1", "2")


def test_an_archive_has_the_documented_bytes_in_any_order_of_its_files() -> None:
    data, _listing = pack({"lib/ü": b"x", "lib/a": b"x"}, {"lib/a"})
    assert data == pack({"lib/a": b"x", "lib/ü": b"x"}, {"lib/a"})[0]
    assert data.startswith(b"prime files 1\n")
    expected = f'[["lib/a",1,true,"{SHA_OF_X}"],["lib/ü",1,false,"{SHA_OF_X}"]]\nxx'
    assert zlib.decompress(data[len(MARK) :]).decode() == expected


@pytest.mark.parametrize("step", [len(MARK), 1000, 10**7])
def test_an_archive_is_read_in_bounded_pieces_however_it_arrives(step: int) -> None:
    contents = {"a": random.Random(1).randbytes(3000), "b": b"", "c": bytes(3 * PIECE_BYTES), "d": b"\n"}
    contents |= {f"many/{'long' * 50}{n}": b"" for n in range(1000)}  # the listing is longer than a piece
    data, packed = pack(contents)
    unpacker = Unpacker(data[at : at + step] for at in range(0, len(data), step))
    pieces = {path: list(unpacker.content(member)) for path, member in unpacker.listing.files.items()}
    assert {path: b"".join(parts) for path, parts in pieces.items()} == contents
    assert max(map(len, pieces["c"])) <= PIECE_BYTES
    assert Unpacker.of(data).check() == packed


INVALID = {
    "empty": b"",
    "tar": b"lib/a".ljust(1024, b"\0"),
    "not zlib": MARK + b"[]\n",
    "cut off": handmade("a")[:-2],
    "bytes after the stream": handmade("a") + b"x",
    "no end of the listing": MARK + zlib.compress(b"[]"),
    "no JSON": MARK + zlib.compress(b"[\n"),
    "not UTF-8": MARK + zlib.compress(b'[["\xff",0,false,""]]\n'),
    "a link": handmade(["a", 0, False, SHA_OF_X, "symlink", "/etc"]),
    "a mode": handmade(["a", 1, 0o4755, SHA_OF_X], content=b"x"),
    "negative size": handmade(["a", -1, False, SHA_OF_X]),
    "other content": handmade(["a", 1, False, SHA_OF_X], content=b"y"),
    "less content": handmade(["a", 2, False, SHA_OF_X], content=b"x"),
    "more content": handmade(["a", 1, False, SHA_OF_X], content=b"x" + bytes(2 * PIECE_BYTES)),
    "a folder with content": handmade(["a/", 1, False, SHA_OF_X], content=b"x"),
    "file and empty folder": handmade("a", "a/"),
    "twice": handmade("a", "b", "a"),
    "file and folder": handmade("a", "a/b"),
    **{
        repr(path[:9]): handmade(path)
        for path in ("../a", "a/../b", "/a", "a//b", "./a", "a//", "../", "/", "", "a\0", "a\n", "x" * 256)
    },
}


@pytest.mark.parametrize("name", INVALID)
def test_an_archive_that_pack_cannot_have_made_is_refused(name: str) -> None:
    with pytest.raises(ArchiveError) as refused:
        Unpacker.of(INVALID[name]).check()
    assert refused.type is ArchiveError


def test_an_empty_folder_is_part_of_an_entry_and_of_its_changes() -> None:
    listing = Unpacker.of(pack({}, (), ["lib/out", "lib/out-old/a"])[0]).check()
    assert (listing.files, listing.folders) == ({}, {"lib", "lib/out", "lib/out-old", "lib/out-old/a"})
    assert list(files_problems({"lib": listing}, ())) == []
    assert list(files_problems({"lib/out": listing}, ())) != []
    changes = changed_files([listing], [pack({}, (), ["lib/out"])[1]])
    assert [(change.kind, change.path) for change in changes] == [("removed", "lib/out-old/a/")]


def test_the_implied_project_stands_for_all_other_entries() -> None:
    text = f"{JOB}files: [jobs/jobs.py]\n"
    job = parse_job(text, "job.yaml", [("job.yaml", "files: ['(project)']")]).job
    assert job is not None
    assert job.files == ("(project)",)


def test_assets_replace_the_files_of_the_whole_project() -> None:
    listing = pack(dict.fromkeys(["a", "b", "c/d/e", "cd", "f/g"], b""))[1]
    assets = ["./a", "b/x", "c", "f/h"]
    assert listing.replaced_by(assets) == {"a", "b", "c", "c/d", "c/d/e"}
    assert listing.replaced_by(["z"]) == set()
    assert [len(list(files_problems({entry: listing}, assets))) for entry in (".", "(project)", "./")] == [0, 0, 3]


def test_limits_are_checked_before_any_content_is_unpacked() -> None:
    for data in (
        handmade(["a", FILES_BYTES_MAX, False, ""], ["b", 1, False, ""]),
        handmade(*(str(n) for n in range(FILES_MAX + 1)), level=1),
        handmade(*(f"{n}{'/a' * 400}" for n in range(FILES_MAX // 400 + 1))),
        MARK + zlib.compress(b" " * (LISTING_BYTES_MAX + 1), 1),
    ):
        with pytest.raises(ArchiveTooLarge):
            Unpacker.of(data)
    assert listing("a", size=FILES_BYTES_MAX).size == FILES_BYTES_MAX
    check_packed_size(ARCHIVE_BYTES_MAX)
    with pytest.raises(ArchiveTooLarge):
        check_packed_size(ARCHIVE_BYTES_MAX + 1)


@pytest.mark.parametrize(
    ("entries", "assets", "named"),
    [
        ({"lib": ["lib/a", "lib/z/b"], "./lib": ["lib/c"], "a/b": ["a/b"]}, ["lib/d", "lib/z/e", "li"], None),
        ({".": ["a", "lib/.secret"]}, [], None),
        ({"lib": ["lib/a"], "lib/a": ["lib/a"]}, [], "in/lib/a"),
        ({"lib": ["lib/a"], "./lib": ["lib"]}, [], "in/lib"),
        ({"./lib": ["lib"], "lib": ["lib/a"]}, [], "in/lib"),
        ({"lib": ["lib/a"]}, ["./lib//a"], "in/lib/a"),
        ({"lib": ["lib/a"]}, ["lib"], "in/lib"),
        ({"lib": ["lib/a"]}, ["lib/a/b"], "in/lib/a"),
        ({"lib": ["lib/a", "lib2/a"]}, [], "lib"),
        ({"lib": ["lib.py", "lib/a"]}, [], "lib"),
        ({"lib/a": ["lib/ab"]}, [], "lib/a"),
        ({"lib": []}, [], "lib"),
        *(
            ({"./": [f"{name}{below}"]}, [], f"in/{name}")
            for name in (".env", ".secret", ".outputs.json", ".prime-script", ".prime-plugin")
            for below in ("", "/a")
        ),
    ],
)
def test_entries_and_assets_can_share_folders_but_no_path(
    entries: dict[str, list[str]], assets: Collection[str], named: str | None
) -> None:
    messages = files_problems({entry: listing(*paths) for entry, paths in entries.items()}, assets)
    assert [str(named) in message for message in messages] == ([True] if named else [])


def test_the_limits_hold_for_all_entries_of_a_job_together() -> None:
    half = FILES_BYTES_MAX // 2
    assert not list(files_problems({"a": listing("a", size=half), "b": listing("b", size=half)}, ()))
    assert list(files_problems({"a": listing("a", size=half), "b": listing("b", size=half + 1)}, ()))


def test_a_file_has_changed_if_its_content_or_its_execute_bit_has() -> None:
    before = [pack({"gone": b"", "moved": b"", "text": b"1", "tool": b""})[1]]
    after = [pack({"new": b"", "text": b"2", "tool": b""}, {"tool"})[1], pack({"moved": b""})[1]]
    assert [f"{change.kind} {change.path}" for change in changed_files(before, after)] == [
        "removed gone",
        "added new",
        "changed text",
        "changed tool",
    ]


def test_only_the_wanted_files_are_returned() -> None:
    data, _listing = pack({"lib/a.sql": b"skipped", "lib/b.py": b"wanted"})
    assert list(Unpacker.of(data).files(lambda path: path.endswith(".py"))) == [("lib/b.py", b"wanted")]
