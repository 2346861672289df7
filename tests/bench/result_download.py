"""The memory that a 200 MiB download adds to an agent that does not hold the result."""

from __future__ import annotations

import re
import tempfile
from pathlib import Path

import urllib3

from tests.e2e.cluster import cluster
from tests.e2e.value_jobs import Project

MIB = 2**20
SIZE = 200 * MIB
JOBS = f"""
@prime.job(**KEYS)
def export():
    Path("export.bin").write_bytes(os.urandom({SIZE}))
    return prime.File("export.bin")
"""


def memory_mib(pid: int, field: str) -> float:
    return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def main(root: Path) -> None:
    with cluster(root) as agents:
        project = Project(root, JOBS)
        project.agent = agents.members[0]
        project.apply()
        project("job", "run", "export", "--wait")
        newcomer = agents.newcomer("newcomer")
        newcomer.options = (*newcomer.options, "--ephemeral")
        newcomer.start()
        pid = newcomer.pid
        Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
        before = memory_mib(pid, "VmRSS")
        url = f"{newcomer.url}/api/v1/runs/{project.latest('export')}/result?consistent=true"
        response = urllib3.request("GET", url, preload_content=False, timeout=60)
        assert sum(map(len, response.stream(MIB))) == SIZE, response.status
        added = memory_mib(pid, "VmHWM") - before
        assert all(file.stat().st_size < SIZE for file in newcomer.data_dir.rglob("*") if file.is_file())
        print(f"the download added {added:.1f} MiB to the agent's peak memory", flush=True)
        newcomer.stop()  # while it can still leave its cluster


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(Path(folder))
