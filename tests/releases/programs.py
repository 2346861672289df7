"""Small jobs as users wrote them for a release, and what they wrote there.

`VERSION/programs/` is a project whose job `report` needs all others, except those that take commands of their own.
Its tasks print lines that begin with `wrote`.
`python -m tests.releases.programs VERSION` runs it on that release, and records these lines in `VERSION/written.txt`.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.releases.installations import Installation, unpack_earlier
from tests.waiting import until

HERE: Final = Path(__file__).parent
APPLY: Final = ("job", "apply", "--prune", "--yes", "--python", sys.executable)
COMMITS: Final = {"0.22.0": "0846439", "0.23.0": "7572d57b", "0.24.0": "702dc432"}


def installed(release: str, folder: Path) -> Installation:
    """Put a release into a new folder."""
    folder.mkdir()
    return Installation(unpack_earlier(folder, COMMITS[release]))


@contextmanager
def _checkout(release: str) -> Iterator[Path]:
    """Yield a new copy of the project of a release, without what earlier imports have left in it."""
    with tempfile.TemporaryDirectory() as folder:
        yield shutil.copytree(HERE / release / "programs", Path(folder, "programs"))


def apply_as_released(release: str, installation: Installation, agent: AgentProcess) -> None:
    """Apply the programs of a release with its own command line."""
    ask(release, agent, "project", "apply")
    ask(release, agent, "secret", "set", "SCHEMA", stdin="analytics")
    with _checkout(release) as folder:
        subprocess.run([*installation.prefix(), *PROGRAM, "--host", agent.url, *APPLY], cwd=folder, check=True)


def ask(release: str, agent: AgentProcess, *words: str, stdin: str | None = None) -> str:
    """Return the output of today's command line in the project of a release."""
    with _checkout(release) as folder:
        done = prime("--host", agent.url, *words, folder=folder, stdin=stdin)
    assert done.code == 0, done.out + done.err
    return done.out


def written(release: str, agent: AgentProcess) -> str:
    """Run all jobs, and return what they wrote, sorted."""
    output = ""
    if release == "0.24.0":
        output += _first_page(release, agent) + _approved(release, agent) + _built(release, agent)
    output += ask(release, agent, "job", "run", "report", "--upstream", "--follow")
    return "".join(sorted(re.findall(r"\bwrote (.*\n)", output)))


def _first_page(release: str, agent: AgentProcess) -> str:
    """Run the job with state from its first values. It runs again for `report`."""
    ask(release, agent, "job", "state", "pages", "--set", '{"last": 0}', "--reason", "again")
    return ask(release, agent, "job", "run", "pages", "--follow")


def _approved(release: str, agent: AgentProcess) -> str:
    run_id = ask(release, agent, "job", "run", "publish").strip()
    (question,) = until(lambda: agent.client().get(("approvals",))["approvals"])
    ask(release, agent, "run", "approve", run_id)
    agent.wait_final(run_id)
    return f"wrote question {question['text']}\n{agent.output(run_id, 'publish').decode()}"


def _built(release: str, agent: AgentProcess) -> str:
    """Backfill two days through a build, and return the output of those runs."""

    def run_ids() -> set[str]:
        return {run["id"] for run in agent.client().get(("runs",), project="programs-24")["runs"]}

    earlier = run_ids()
    days = ("--from", "2025-03-01", "--to", "2025-03-02")
    ask(release, agent, "backfill", "load", "build", "daily", *days, "--again", "--yes", "--wait")
    return "".join(agent.output(run_id, "python").decode() for run_id in run_ids() - earlier)


def record(release: str) -> None:
    """Write `written.txt` from a run on an agent of the release."""
    with tempfile.TemporaryDirectory() as folder:
        agent = AgentProcess(Path(folder, "data"), "--executors", "process")
        installation = installed(release, Path(folder, "release"))
        agent.prefix = installation.prefix()
        agent.start()
        try:
            apply_as_released(release, installation, agent)
            (HERE / release / "written.txt").write_text(written(release, agent))
        finally:
            agent.leave()


if __name__ == "__main__":
    record(sys.argv[1])
