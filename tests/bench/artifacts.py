"""Artifacts on three agents: the memory and elections of a 256 MiB download, and the loss of each agent."""

from __future__ import annotations

import hashlib
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.bench.result_download import MIB, memory_mib
from tests.e2e.cluster import Cluster, Member, cluster
from tests.e2e.value_jobs import Project

JOBS = """
@prime.job(artifacts=["export.bin"], secrets=["TOKEN"], **KEYS)
def export():
    import hashlib

    digest = hashlib.sha256()
    with open("export.bin", "wb") as file:
        for _ in range(256):
            digest.update(piece := os.urandom(2**20))
            file.write(piece)
    Path("@ROOT@/digest").write_text(digest.hexdigest())
"""


def terms(agents: Cluster) -> set[int]:
    return {member.cluster()["term"] for member in agents.members}


@contextmanager
def measured(agents: Cluster, what: str) -> Iterator[None]:
    for member in agents.members:
        Path(f"/proc/{member.pid}/clear_refs").write_text("5")  # resets the peak
    before = [memory_mib(member.pid, "VmRSS") for member in agents.members]
    first_term = max(terms(agents))
    began_s = time.monotonic()
    yield
    took_s = time.monotonic() - began_s
    added = [memory_mib(member.pid, "VmHWM") - mib for member, mib in zip(agents.members, before, strict=True)]
    shown = ", ".join(f"{mib:.1f}" for mib in added)
    print(f"{what}: {took_s:.1f} s, {shown} MiB added, {max(terms(agents)) - first_term} elections", flush=True)


def download(project: Project, member: Member, run_id: str, root: Path) -> None:
    project.agent = member
    project("run", "download", run_id, "--dir", str(root))
    with (root / "python/export.bin").open("rb") as file:
        assert hashlib.file_digest(file, "sha256").hexdigest() == (root / "digest").read_text()
        assert file.tell() == 256 * MIB
    (root / "python/export.bin").unlink()


def main(root: Path) -> None:
    with cluster(root, failover=True) as agents:
        project = Project(root, JOBS)
        project.agent = agents.members[0]
        project.apply()
        with measured(agents, "the run, with masking and replication"):
            project("job", "run", "export", "--wait")
        run_id = project.latest("export")
        for member in agents.members:
            with measured(agents, "a download"):
                download(project, member, run_id, root)
        newcomer = agents.newcomer("newcomer")
        newcomer.options = (*newcomer.options, "--ephemeral")
        newcomer.start()
        with measured(agents, "a download through a fourth agent without the file"):
            download(project, newcomer, run_id, root)
        newcomer.stop()  # while it can still leave its cluster
        agents.members.remove(newcomer)
        for lost in agents.members:
            lost.kill()
            for member in agents.others(lost):
                download(project, member, run_id, root)
            lost.start()
        print("the file was intact on both remaining agents after each agent was killed")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(Path(folder))
