"""Kept files on their way from one attempt's folder, through the store, to the next attempt's."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import os
import random
import shutil
import stat
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from agent.file_store import manifest
from agent.file_store.backends import Place
from agent.file_store.errors import NotSaveable
from agent.file_store.local_folder import FolderBackend
from agent.file_store.manifest import PIECE_BYTES, Changes, merged
from agent.file_store.store import FileStore, Save
from agent.jobspec.file_archive import Member
from agent.worker.folder_changes import FileState, Folder
from agent.worker.kept_files import scan
from agent.worker.kept_files.baseline import Baseline
from agent.worker.kept_files.layout import Access, lay, without_shadowed
from tests.framework.effort import effort
from tests.project.trees import write

PLACE = Place("p", "n")
DEPLOYED_NS = 10**18


class Namespace:
    """A store, and attempts that use it as the worker does."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.store = FileStore(FolderBackend(root / "store"))
        self.deployed: dict[str, str] = {}
        self._numbers = itertools.count()

    @property
    def kept(self):
        return asyncio.run(self.store.read(PLACE)).kept

    @property
    def blobs(self) -> list[Path]:
        return list((self.root / "store/blobs").iterdir())

    def start(self, assets: dict[str, str] | None = None) -> Baseline:
        folder = self.root / str(next(self._numbers))
        folder.mkdir()
        write(folder, self.deployed | (assets or {}))
        for path in self.deployed:
            os.utime(folder / path, ns=(DEPLOYED_NS, DEPLOYED_NS))
        members = {path: member(path, text) for path, text in self.deployed.items()}
        bare = Baseline(Folder(str(folder)), Folder(str(folder)).listing(), members, {}, assets or {})
        view = asyncio.run(self.store.read(PLACE, with_content=True))
        base = Baseline(bare.folder, bare.written, members, without_shadowed(view.kept, bare), bare.assets)
        lay(base, view, Access())
        return base

    def save(self, base: Baseline, keep=(".",)) -> Changes:
        changes = scan.changes_under(base, keep)
        view = asyncio.run(self.store.read(PLACE))
        save = Save(self.store, partial(scan.read_piece, base.folder))
        assert asyncio.run(save.commit(view, merged(view.kept, changes), None, 0)) == "ok"
        return changes

    def run(self, files: dict[str, str], keep=(".",)) -> None:
        base = self.start()
        write(top(base), files)
        self.save(base, keep)


def member(path: str, text: str) -> Member:
    return Member(path, len(text), False, hashlib.sha256(text.encode()).hexdigest())


def top(base: Baseline) -> Path:
    return Path(base.folder.root)


@pytest.fixture
def namespace(tmp_path: Path) -> Namespace:
    return Namespace(tmp_path)


def tree(folder: Path) -> dict[str, object]:
    """Return everything that a script can tell about a folder."""
    found = {}
    for above, folders, files in folder.walk():
        for path in (above / name for name in (*folders, *files)):
            status = path.lstat()
            if path.is_symlink():
                seen = path.readlink()
            elif path.is_dir():
                seen = "folder"
            else:
                seen = path.read_bytes(), stat.S_IMODE(status.st_mode), status.st_mtime_ns
            found[str(path.relative_to(folder))] = seen
    return found


def act(folder: Path, action: str, path: str, other: str, number: int) -> None:
    """Do what a script might. Like a script, it follows no link, because all of them dangle."""
    target = folder / path
    with suppress(OSError):
        if action == "write" and not target.is_symlink():
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_text(str(number % 3))
            target.chmod(0o600 + 0o100 * (number % 2))
            os.utime(target, ns=(number, number))
        elif action == "delete":
            shutil.rmtree(target) if target.is_dir() else target.unlink()
        elif action == "rename":
            target.rename(folder / other)
        elif action == "mkdir":
            target.mkdir(parents=True)
        elif action == "link":
            target.symlink_to(f"/nonexistent/{number}")


@pytest.mark.parametrize("seed", range(effort(short=15, long=1000)))
def test_consecutive_attempts_see_what_consecutive_runs_in_a_checkout_do(namespace, seed):
    chance = random.Random(seed)
    paths = ["a", "b", "a/a", "a/b", "b/a", "a/a/a", "run.sh", "lib", "lib/x", "not-utf8-\udcff", "b/.git/HEAD"]
    namespace.deployed = {"run.sh": "run", "lib/x": "x", "a/b": "seed"}
    checkout = top(namespace.start())
    for _run in range(6):
        base = namespace.start()
        assert tree(top(base)) == tree(checkout)
        assert scan.changes_under(base, ["."]) == {}
        for _step in range(chance.randint(1, 5)):
            action = chance.choice(["write", "write", "delete", "rename", "mkdir", "link"])
            step = action, chance.choice(paths), chance.choice(paths), chance.randrange(10**9)
            act(top(base), *step)
            act(checkout, *step)
        changes = namespace.save(base)
        assert merged(namespace.kept, changes) == namespace.kept  # a restarted agent can repeat the save


def test_an_edit_that_keeps_the_size_and_time_is_saved(namespace):
    namespace.run({"a": "1"})
    base = namespace.start()
    status = (top(base) / "a").stat()
    write(top(base), {"a": "2"})
    os.utime(top(base) / "a", ns=(status.st_atime_ns, status.st_mtime_ns))
    namespace.save(base)
    assert (top(namespace.start()) / "a").read_text() == "2"


def test_only_covered_paths_are_saved_and_never_assets_or_temporary_files(namespace):
    base = namespace.start(assets={"data/query.sql": "a secret"})
    left = ["data/a", "data/.tmp1", "data/__pycache__/a.pyc", "db/a.db", "db/a.db-wal", "db/a.db-shm", "db/b", "c"]
    write(top(base), dict.fromkeys([*left, "data/query.sql"], "new"))
    assert set(namespace.save(base, ["data", "db/a.db"])) == {"data/a", "db/a.db", "db/a.db-wal"}


@pytest.mark.parametrize("keep", [["data"], ["."]])
def test_a_file_that_only_resembles_a_temporary_one_is_kept(namespace, keep):
    names = ["q", "q-shm", "john-wal", ".tmpl", ".prime-x", "a/.venv", ".venv/notes", "a/node_modules", "__pycache__x"]
    files = {f"data/{name}": "" for name in names}
    namespace.run(files | {".prime-script": ""}, keep)
    assert {path for path, entry in namespace.kept.items() if entry.kind is manifest.Kind.FILE} == files.keys()


@pytest.mark.parametrize(("keep", "is_kept"), [(["app"], True), ([".", "app/node_modules"], True), (["."], False)])
def test_node_modules_is_kept_in_a_listed_folder_and_a_virtual_environment_never_is(namespace, keep, is_kept):
    namespace.run({"app/node_modules/a.js": "", "app/.venv/pyvenv.cfg": ""}, keep)
    expected = {"app", "app/node_modules", "app/node_modules/a.js"} if is_kept else {"app"}
    assert set(namespace.kept) == expected
    assert namespace.save(namespace.start(), ["."]) == {}


def test_packages_that_are_left_out_are_not_saved_as_deleted(namespace):
    namespace.deployed = {"node_modules/a.js": "a"}
    base = namespace.start()
    base.written.update({"node_modules": None, "node_modules/a.js": FileState(1, DEPLOYED_NS, 0)})
    assert namespace.save(base) == {}


def test_an_emptied_wal_does_not_come_back_with_its_old_rows(namespace):
    namespace.run({"a.db": "1", "a.db-wal": "rows", "a.db-shm": "index"})
    namespace.run({"a.db": "2", "a.db-wal": "", "a.db-shm": "index"})
    assert set(namespace.kept) == {"a.db"}


def test_a_kept_clone_keeps_its_history(namespace):
    namespace.run({"clone/.git/HEAD": "one", "clone/a": "1"}, ["clone"])
    base = namespace.start()
    assert (top(base) / "clone/.git/HEAD").read_text() == "one"
    assert set(base.originals) == {"clone/a"}  # another job's `git status` rewrites the index, and is no edit
    shutil.rmtree(top(base) / "clone")
    namespace.save(base, ["clone"])
    assert namespace.kept == {}


def test_an_absolute_link_into_the_working_directory_works_in_the_next_one(namespace):
    base = namespace.start()
    write(top(base), {"data/2024/a": "1"})
    (top(base) / "data/latest").symlink_to(top(base) / "data/2024")
    namespace.save(base)
    shutil.rmtree(top(base))
    assert (top(namespace.start()) / "data/latest/a").read_text() == "1"


def test_an_asset_wins_over_a_kept_path_which_stays_kept(namespace):
    namespace.run({"a/b": "kept", "c": "kept"})
    base = namespace.start(assets={"a": "asset", "c/d": "asset"})
    assert ((top(base) / "a").read_text(), (top(base) / "c/d").read_text()) == ("asset", "asset")
    assert namespace.save(base) == {}


def test_a_link_is_saved_without_the_content_of_its_target_and_nothing_is_stored_in_the_clear(namespace):
    write(namespace.root, {"agent/secret.key": "the agent's key"})
    base = namespace.start()
    (top(base) / "key").symlink_to(namespace.root / "agent/secret.key")
    (top(base) / "folder").symlink_to(namespace.root / "agent")
    write(top(base), {"token-name": "token-value"})
    namespace.save(base, [".", "folder/secret.key"])
    assert {path: entry.size for path, entry in namespace.kept.items()} == {"key": 0, "folder": 0, "token-name": 11}
    assert not any(b"token-" in blob.read_bytes() for blob in namespace.blobs)


def test_a_small_edit_of_a_large_file_stores_one_piece(namespace):
    base = namespace.start()
    (top(base) / "big").write_bytes(content := os.urandom(5 * PIECE_BYTES))
    namespace.save(base)
    before = set(namespace.blobs)
    base = namespace.start()
    (top(base) / "big").write_bytes(content := content[:-1] + bytes([content[-1] ^ 1]))
    namespace.save(base)
    assert (len(set(namespace.blobs) - before), len(namespace.blobs)) == (2, 6)  # with the manifest
    assert (top(namespace.start()) / "big").read_bytes() == content


def test_concurrent_saves_merge_unless_they_change_the_same_path(namespace):
    namespace.run({"shared": "0"})
    first, second, third = (namespace.start() for _ in range(3))
    for base, files in ((first, {"a": "1", "shared": "1"}), (second, {"b": "2"}), (third, {"c": "3", "shared": "3"})):
        write(top(base), files)
    namespace.save(first)
    namespace.save(second)
    with pytest.raises(NotSaveable, match="shared"):
        namespace.save(third)
    assert set(namespace.kept) == {"a", "b", "shared"}


def test_a_save_cannot_put_a_file_below_another_save_s_link(namespace):
    first, second = namespace.start(), namespace.start()
    (top(first) / "data").symlink_to("/etc")
    write(top(second), {"data/a": "1"})
    namespace.save(first)
    with pytest.raises(NotSaveable, match="data"):
        namespace.save(second, ["data/a"])


def test_a_folder_that_cannot_be_read_whole_is_not_saved_as_deleted(namespace, monkeypatch):
    namespace.run({"a": "1"})
    deep, gone, many = (namespace.start() for _ in range(3))
    (top(deep) / "/".join("d" * (manifest.DEPTH_MAX + 1))).mkdir(parents=True)
    shutil.rmtree(top(gone))
    write(top(many), dict.fromkeys("bcd", ""))
    monkeypatch.setattr(manifest, "ENTRIES_MAX", 3)
    for base in (deep, gone, many):
        with pytest.raises(NotSaveable):
            namespace.save(base)


def test_a_deploy_neither_resets_a_kept_file_nor_is_hidden_by_it(namespace):
    namespace.deployed = {"seen": "1", "run.sh": "old"}
    base = namespace.start()
    write(top(base), {"seen": "12", "new": "made"})
    (top(base) / "run.sh").chmod(0o755)
    assert set(namespace.save(base)) == {"seen", "new"}
    namespace.deployed = {"seen": "1", "run.sh": "new"}
    assert [(top(namespace.start()) / name).read_text() for name in ("seen", "run.sh")] == ["12", "new"]
    for deployed, named in (({"seen": "3"}, "seen"), ({"new": "other"}, "new"), ({"new/a": "other"}, "new")):
        namespace.deployed = deployed
        with pytest.raises(ValueError, match=named):
            namespace.start()
    for deployed in ({}, {"seen": "12"}):
        namespace.deployed = deployed
        assert (top(namespace.start()) / "seen").read_text() == "12"


def test_a_deleted_file_stays_deleted_until_a_deploy_changes_it(namespace):
    namespace.deployed = {"inbox/a": "1"}
    base = namespace.start()
    shutil.rmtree(top(base) / "inbox")
    namespace.save(base)
    assert tree(top(namespace.start())) == {}
    namespace.deployed = {"inbox/a": "2"}
    assert (top(namespace.start()) / "inbox/a").read_text() == "2"
