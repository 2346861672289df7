"""Small jobs as users wrote them for a release, and what they wrote there.

`VERSION/programs/` is a project whose job `report` needs all others. Its tasks print lines that begin with `wrote`.
`python -m tests.releases.programs VERSION` runs it on that release, and records these lines in `VERSION/written.txt`.
"""

from __future__ import annotations

import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.releases.installations import Installation, unpack_earlier

HERE: Final = Path(__file__).parent
COMMITS: Final = {"0.22.0": "0846439", "0.23.0": "7572d57b"}


def installed(release: str, folder: Path) -> Installation:
    """Put a release into a new folder."""
    folder.mkdir()
    return Installation(unpack_earlier(folder, COMMITS[release]))


def apply_as_released(release: str, installation: Installation, agent: AgentProcess) -> None:
    """Apply the programs of a release with its own command line."""
    ask(release, agent, "project", "apply")
    ask(release, agent, "secret", "set", "SCHEMA", stdin="analytics")
    command = [*installation.prefix(), *PROGRAM, "--host", agent.url, "job", "apply"]
    subprocess.run(command, cwd=HERE / release / "programs", check=True)


def ask(release: str, agent: AgentProcess, *words: str, stdin: str | None = None) -> str:
    """Return the output of today's command line in the project of a release."""
    done = prime("--host", agent.url, *words, folder=HERE / release / "programs", stdin=stdin)
    assert done.code == 0, done.out + done.err
    return done.out


def written(release: str, agent: AgentProcess) -> str:
    """Run all jobs, and return what they wrote, sorted."""
    output = ask(release, agent, "job", "run", "report", "--upstream", "--follow")
    return "".join(sorted(re.findall(r"\bwrote (.*\n)", output)))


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
