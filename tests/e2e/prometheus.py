"""A real Prometheus for tests: Debian's, on loopback, with the configuration of `deploy/prometheus`."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import pytest
import urllib3
import yaml

from tests.e2e.ports import free_ports
from tests.framework.waiting import until

ROOT: Final = Path(__file__).parent.parent.parent
CONFIGS: Final = ROOT / "deploy" / "prometheus"
INSTALL_TIMEOUT_S: Final = 300
END_S: Final = 60


def programs() -> Path:
    """The directory of prometheus and promtool. Skips without them; fails where CI=true."""
    script = [str(ROOT / "scripts" / "prometheus-tools")]
    done = subprocess.run(script, capture_output=True, text=True, timeout=INSTALL_TIMEOUT_S, check=False)
    if done.returncode != 0:
        give_up = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
        give_up(f"no Prometheus: {done.stderr.strip()}")
    return Path(done.stdout.strip())


@dataclass(frozen=True, slots=True)
class Prometheus:
    """A server that scrapes each second."""

    url: str

    def get(self, path: str, **fields: str) -> Any:
        """The data of an answer of its API."""
        answer = urllib3.request("GET", f"{self.url}/api/v1/{path}", fields=fields, timeout=30, retries=False).json()
        assert answer["status"] == "success", answer
        return answer["data"]

    def values(self, query: str) -> list[float]:
        """What a query gives now, but what is no number: a quantile of nothing."""
        found = [float(one["value"][1]) for one in self.get("query", query=query)["result"]]
        return [value for value in found if value == value]


@contextmanager
def prometheus(
    tools: Path, directory: Path, agents: Sequence[str], token: str, *, alertmanager: str = "", has_delays: bool = True
) -> Iterator[Prometheus]:
    """Scrapes agents at these URLs, all with a certificate or none. token: of a viewer.

    It sends alerts only if it gets the address of an `alertmanager`. Without `has_delays`, they fire at once.
    """
    config = yaml.safe_load((CONFIGS / "prometheus.yaml").read_text())
    config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    for file in CONFIGS.glob("*alerts.yaml"):
        rules = file.read_text()
        (directory / file.name).write_text(rules if has_delays else re.sub(r"(?m)^ +for: .*$", "", rules))
    config["alerting"]["alertmanagers"][0]["static_configs"][0]["targets"] = [alertmanager] if alertmanager else []
    (job,) = config["scrape_configs"]
    job["authorization"]["credentials_file"] = str(directory / "token")
    urls = [urlsplit(one) for one in agents]
    (job["scheme"],) = {one.scheme for one in urls}
    job["static_configs"][0]["targets"] = [one.netloc for one in urls]
    (directory / "token").write_text(token)
    (directory / "prometheus.yaml").write_text(yaml.safe_dump(config))
    address = f"127.0.0.1:{free_ports(1)[0]}"
    command = [
        str(tools / "prometheus"),
        f"--config.file={directory / 'prometheus.yaml'}",
        f"--storage.tsdb.path={directory / 'data'}",
        f"--web.listen-address={address}",
    ]
    with (directory / "prometheus.log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    server = Prometheus(f"http://{address}")

    def answers() -> bool:
        assert process.poll() is None, (directory / "prometheus.log").read_text()[-4000:]
        try:
            return urllib3.request("GET", f"{server.url}/-/ready", timeout=5, retries=False).status == 200
        except urllib3.exceptions.HTTPError:
            return False

    try:
        until(answers, "Prometheus answers")
        yield server
    finally:
        process.terminate()
        process.wait(END_S)
