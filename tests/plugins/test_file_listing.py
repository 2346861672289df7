"""Which files a pattern of `trigger.files` matches, in a folder and in S3."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import fsspec
import pytest

from prime._file_listing import list_files
from tests.e2e.ports import free_ports
from tests.framework.s3 import S3, s3

NAMES = ("a.csv", "b ü#.csv", "c.txt", ".d.csv", "e.csv.tmp", "f.PART", "x/g.csv", "x/y/h.csv", ".z/i.csv", "v1.2/j")
MATCHES = {
    "": ["a.csv", "b ü#.csv", "c.txt"],
    "/": ["a.csv", "b ü#.csv", "c.txt"],
    "/*.csv": ["a.csv", "b ü#.csv"],
    "/[ac].???": ["a.csv", "c.txt"],
    "/.*": [".d.csv"],
    "/*.tmp": ["e.csv.tmp"],
    "/*/*.csv": ["x/g.csv"],
    "/*/": ["v1.2/j", "x/g.csv"],
    "/**/*.csv": ["a.csv", "b ü#.csv", "x/g.csv", "x/y/h.csv"],
    "/**/y/*": ["x/y/h.csv"],
    "/x/**": ["x/g.csv", "x/y/h.csv"],
    "/.z/*": [".z/i.csv"],
    "/v1.2": ["v1.2/j"],
    "/a.csv": ["a.csv"],
    "/later.csv": [],
}


def matches_below(root: str) -> dict[str, list[str]]:
    return {end: sorted(file.path.removeprefix(f"{root}/") for file in list_files(root + end)) for end in MATCHES}


@pytest.mark.parametrize("end", ["//x/*.csv", "/./x", "/x//g.csv", "/*/./*.csv"])
def test_a_local_file_has_the_same_path_however_the_pattern_is_spelled(tmp_path: Path, end: str) -> None:
    (tmp_path / "x").mkdir()
    (tmp_path / "x/g.csv").touch()
    assert [file.path for file in list_files(f"{tmp_path}{end}")] == [f"{tmp_path}/x/g.csv"]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3]:
    with s3(free_ports(1)[0], tmp_path_factory.mktemp("s3")) as server, pytest.MonkeyPatch.context() as patch:
        for name, value in server.environment.items():
            patch.setenv(name, value)
        fsspec.get_filesystem_class("s3").clear_instance_cache()
        yield server
        fsspec.get_filesystem_class("s3").clear_instance_cache()


def test_patterns_in_a_folder(tmp_path: Path) -> None:
    for name in NAMES:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "x" / "y" / "cycle").symlink_to(tmp_path / "x")
    (tmp_path / "broken.csv").symlink_to(tmp_path / "nowhere")
    os.mkfifo(tmp_path / "pipe.csv")
    assert matches_below(str(tmp_path)) == MATCHES


@pytest.mark.parametrize(
    ("exclude", "left"),
    [
        (["x"], "a"),
        (["y/"], "ag"),
        (["x/y"], "ag"),
        (["./y"], "agh"),
        (["[gh].csv"], "a"),
        (["*/g.csv", "a.*"], "h"),
        (["{root}/x/**"], "a"),
        (["file://{root}//x/*/h.csv"], "ag"),
    ],
)
def test_exclude_takes_names_and_relative_or_absolute_paths(tmp_path: Path, exclude: list[str], left: str) -> None:
    (tmp_path / "x/y").mkdir(parents=True)
    for name in ("a.csv", "x/g.csv", "x/y/h.csv"):
        (tmp_path / name).touch()
    files = list_files(f"{tmp_path}/**/*.csv", exclude=[text.format(root=tmp_path) for text in exclude])
    assert sorted(Path(file.path).stem for file in files) == [*left]


@pytest.mark.parametrize("end", ["", "/", "/*.csv", "/**", "/a.csv"])
def test_a_missing_folder_is_an_error(tmp_path: Path, end: str) -> None:
    with pytest.raises(FileNotFoundError):
        list(list_files(f"{tmp_path}/missing{end}"))


@pytest.mark.system
def test_patterns_in_a_bucket(server: S3) -> None:
    server.files().pipe({f"logs/in/{name}": b"x" for name in NAMES})
    for folder in ("in/", "in/x/"):  # as the S3 console creates them
        server.files().call_s3("put_object", Bucket="logs", Key=folder)
    assert matches_below("s3://logs/in") == MATCHES
    for pattern in ("s3://logs/in/x/**", "s3://logs/in/*/*.csv"):
        assert [file.path for file in list_files(pattern, exclude=["s3://logs/in/x/y"])] == ["s3://logs/in/x/g.csv"]


@pytest.mark.system
@pytest.mark.parametrize("end", ["", "/*.csv", "/in/*.csv", "/in/**", "/in/a.csv"])
def test_a_missing_bucket_is_an_error_and_an_empty_prefix_is_not(server: S3, end: str) -> None:
    assert list(list_files(f"s3://logs/empty{end}")) == []
    with pytest.raises(FileNotFoundError):
        list(list_files(f"s3://missing{end}"))


@pytest.mark.system
def test_each_listing_of_a_bucket_is_current(server: S3) -> None:
    tags = []
    for content in (b"a", b"b"):
        server.files().pipe("logs/changing/a.csv", content)
        tags += [file.tag for file in list_files("s3://logs/changing/*.csv")]
    assert len(set(tags)) == 2
