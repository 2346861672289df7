"""What an agent with a full disk removes from the cache of Python tasks."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from agent.maintenance.disk_space import DiskSpaceMonitor, shortage
from agent.maintenance.python_cache import make_room
from prime._contract import NOT_INSTALLED
from tests.framework.small_disk import fill, small_disk
from tests.framework.waiting import async_until
from tests.plugins.attempts import Host, finish, wheel, write

SHOW = "import sys, tiny\nprint('waits')\nsys.stdin.read()\nprint(tiny.VERSION)\n"


def test_a_full_disk_takes_downloads_and_unused_environments_but_none_in_use_p12(tmp_path: Path) -> None:
    host = Host(tmp_path)
    files = {"main.py": SHOW, **wheel("1.0"), **wheel("2.0")}
    downloads = host.cache.folder(None) / "downloads"
    assert host.run("python", files, PACKAGES="tiny==1.0", UV_FIND_LINKS="wheels")[0] == 0
    with host.start("python", files, PACKAGES="tiny==2.0", UV_FIND_LINKS="wheels") as running:
        assert running.stdout is not None
        assert "waits\n" in iter(running.stdout.readline, "")
        make_room(host.cache.root, lambda: not downloads.exists())
        assert (downloads.exists(), len(host.environments())) == (False, 2)
        make_room(host.cache.root, lambda: False)
        assert [info.name for one in host.environments() for info in one.rglob("tiny-*")] == ["tiny-2.0.dist-info"]
        assert finish(running) == (0, "2.0\n")
    code, output = host.run("python", files, PACKAGES="tiny==1.0", UV_FIND_LINKS="wheels")
    assert (code, output.splitlines()[-1]) == (0, "1.0")


def test_half_built_and_old_environments_of_all_namespaces_go_first(tmp_path: Path) -> None:
    half, old, new = "7/namespaces/shop/main/environments/c", "0/environments/b", "0/environments/a"
    write(tmp_path, {f"{part}.use": "" for part in (half, old, new)})
    write(tmp_path, {f"{half}/bin": "", f"{old}/ready": "", f"{new}/ready": ""})
    os.utime(tmp_path / old / "ready", (1, 1))
    make_room(tmp_path, lambda: not (tmp_path / old).exists())
    assert [(tmp_path / part).exists() for part in (half, old, new)] == [False, False, True]


def test_an_install_that_fills_the_disk_leaves_nothing_and_names_the_disk(tmp_path: Path) -> None:
    packages = {f"part{number}": wheel(name=f"part{number}", text="#" * 2**20) for number in range(4)}
    write(tmp_path, {path: data for files in packages.values() for path, data in files.items()})
    with small_disk(tmp_path / "disk", 3) as disk:
        config = {"PACKAGES": " ".join(packages), "UV_FIND_LINKS": f"{tmp_path}/wheels", "PRIME_CACHE": str(disk)}
        code, output = Host(tmp_path).run("python", {"main.py": ""}, **config)
        assert (code, str(disk) in output.splitlines()[-1]) == (NOT_INSTALLED, True), output
        assert [path for path in disk.rglob("*") if path.is_file() and path.stat().st_size] == []


def test_an_agent_frees_the_downloads_of_a_killed_install_and_stays_at_work(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk", 40) as disk:
        write(disk, {"cache/0/downloads.use": "", "cache/0/downloads/a": ""})
        fill(disk / "cache/0/downloads")
        monitor = DiskSpaceMonitor(disk, disk / "cache")

        async def watch() -> None:
            watching = asyncio.create_task(monitor.watch_forever(lambda: None))
            await async_until(lambda: not shortage(disk))
            watching.cancel()

        asyncio.run(watch())
        assert monitor.has_space


def test_a_link_in_the_cache_is_not_followed(tmp_path: Path) -> None:
    cache, kept = tmp_path / "cache", tmp_path / "other/main/downloads/ready"
    write(tmp_path, {"other/main/downloads/ready": "", "other/main/downloads.use": "", "cache/7/downloads.use": ""})
    (cache / "7/namespaces").mkdir()
    (cache / "7/namespaces/shop").symlink_to(tmp_path / "other")
    (cache / "7/downloads").symlink_to(kept.parent)
    make_room(cache, lambda: False)
    assert kept.exists()
