"""Files that stand in for the kernel's memory counters."""

from __future__ import annotations

from pathlib import Path

GIB = 2**30
V1_UNLIMITED = 9223372036854771712


class Kernel:
    """A procfs and a cgroup tree. All sizes are in bytes."""

    def __init__(self, root: Path) -> None:
        self.proc, self._tree = root / "proc", root / "cgroup"
        (self.proc / "self").mkdir(parents=True)

    def host(self, *, total: int, available: int, free_swap: int = 0) -> None:
        """Write /proc/meminfo."""
        sizes = {"MemTotal": total, "MemFree": 0, "MemAvailable": available, "Active(anon)": 0, "SwapFree": free_swap}
        (self.proc / "meminfo").write_text("".join(f"{name}:   {size // 1024} kB\n" for name, size in sizes.items()))

    def cgroup(self, version: int, path: str, *, limit: int | None, held: int, cached: int) -> None:
        """Create a cgroup, and put the process into it."""
        directory = self._tree / path
        directory.mkdir(parents=True)
        stat = {"active_anon": held // 2, "inactive_anon": held // 2, "unevictable": 0}
        stat |= {"active_file": cached // 2, "inactive_file": cached // 4, "slab_reclaimable": cached // 4}
        if version == 1:
            stat = dict.fromkeys(stat, 0) | {f"total_{name}": size for name, size in stat.items()}
            stat["hierarchical_memory_limit"] = limit or V1_UNLIMITED
            (directory / "memory.limit_in_bytes").write_text(f"{limit or V1_UNLIMITED}\n")
        else:
            (directory / "memory.max").write_text(f"{limit or 'max'}\n")
            (directory / "memory.current").write_text(f"{held + cached}\n")
        (directory / "memory.stat").write_text("".join(f"{name} {size}\n" for name, size in stat.items()))
        group, mount = ("4:memory:", "cgroup cgroup rw,memory") if version == 1 else ("0::", "cgroup2 cgroup2 rw")
        (self.proc / "self/cgroup").write_text(f"{group}/{path}\n")
        (self.proc / "self/mountinfo").write_text(f"30 1 0:25 / {self._tree} rw shared:4 - {mount}\n")
