"""The files of large values: durable (P1), and linked from a task's folder only if nothing can change them (P9)."""

from __future__ import annotations

import errno
import mmap
import os
import stat
from functools import partial
from pathlib import Path

import pytest

from agent.store.values import ValueStore
from agent.util.value_file import Held

DATA = b"rows" * 1000
HELD = Held("a" * 32, "p", "n", "j", "r", 0, 0, len(DATA))


@pytest.fixture
def written(tmp_path: Path) -> Path:
    """The file that a task has written."""
    path = tmp_path / "value"
    path.write_bytes(DATA)
    return path


def link(written: Path) -> bool:
    is_linked = ValueStore(written.with_name("values")).link(HELD, partial(written.open, "rb"))
    assert (written.with_name("values") / HELD.id).exists() == is_linked
    return is_linked


@pytest.mark.parametrize("way", ["copied", "linked"])
def test_p1_a_value_and_its_new_folder_are_synced_before_it_counts(tmp_path: Path, written: Path, way: str) -> None:
    folder = tmp_path / "values"
    synced_sizes = {}

    def fsync(fd: int) -> None:
        assert not list(folder.glob("*.json"))
        synced_sizes[os.fstat(fd).st_ino] = os.fstat(fd).st_size

    store = ValueStore(folder, fsync=fsync)
    if way == "linked":
        assert link(written)
    else:
        store.append(HELD.id, DATA)
    store.complete(HELD)
    assert synced_sizes[(folder / HELD.id).stat().st_ino] == len(DATA)
    assert tmp_path.stat().st_ino in synced_sizes
    assert store.load() == [HELD]


def test_p1_a_value_that_cannot_be_synced_is_not_stored(tmp_path: Path) -> None:
    def fsync(_fd: int) -> None:
        raise OSError(errno.EIO, "broken disk")

    store = ValueStore(tmp_path, fsync=fsync)
    store.append(HELD.id, DATA)
    with pytest.raises(OSError, match="broken disk"):
        store.complete(HELD)
    assert store.load() == []
    assert list(tmp_path.iterdir()) == []


def test_a_linked_file_is_read_only(written: Path) -> None:
    assert link(written)
    assert written.samefile(written.with_name("values") / HELD.id)
    assert stat.S_IMODE(written.stat().st_mode) == 0o400


def test_a_file_is_not_linked_while_it_is_open_or_mapped_for_writing(written: Path) -> None:
    with written.open("r+b") as file:
        assert not link(written)
        mapped = mmap.mmap(file.fileno(), 0)
    with mapped:
        assert not link(written)
    assert link(written)


def test_a_file_with_another_name_is_left_as_it_is(written: Path) -> None:
    mode = written.stat().st_mode
    written.with_name("kept").hardlink_to(written)
    assert not link(written)
    assert written.stat().st_mode == mode


def test_a_file_that_has_grown_is_not_linked(written: Path) -> None:
    written.write_bytes(DATA + b"never searched for secrets")
    assert not link(written)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_the_file_of_another_user_is_not_linked(written: Path) -> None:
    os.chown(written, 65534, 65534)
    assert not link(written)
