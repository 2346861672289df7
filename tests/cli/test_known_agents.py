"""Commands go on with agents of the cluster that nobody has named to them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from agent.cli.connection.known_agents import KnownAgents
from agent.client.client import Client, Unreachable
from tests.cli.server import Answer, Request, Server, drops, says, serving


def names(value: object, *others: str, cluster: str = "c1") -> Answer:
    """An agent's response that names others of its cluster."""

    def send(request: Request) -> None:
        data = json.dumps(value).encode()
        request.send_response(200)
        request.send_header("Prime-Cluster", cluster)
        request.send_header("Prime-Agents", ", ".join(others))
        request.send_header("Content-Length", str(len(data)))
        request.end_headers()
        request.wfile.write(data)

    return send


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    return tmp_path / "prime/agents.json"


def knowing(*hosts: str) -> Client:
    return Client(list(hosts), token="t" * 40, known=KnownAgents("t" * 40, ""))


def asked(server: Server) -> list[str]:
    return [one.path for one in server.asked]


def test_an_agent_that_fails_is_replaced_by_another_that_it_has_named() -> None:
    with serving(says({"n": 2})) as other, serving(names({"n": 1}, other.url), drops) as one:
        client = knowing(one.url)
        assert client.get("/x") == {"n": 1}
        assert client.copy().get("/x") == {"n": 2}


def test_a_later_command_uses_them_only_if_they_are_still_of_that_cluster() -> None:
    cluster = says({"cluster": "c1"})
    with serving(cluster, says({"n": 2}), says({"cluster": "c2"})) as other:
        with serving(names({"n": 1}, other.url)) as one:
            knowing(one.url).get("/x")
        assert knowing(one.url).get("/x") == {"n": 2}
        with pytest.raises(Unreachable, match=one.url):
            knowing(one.url).get("/x")
        assert asked(other) == ["/api/v1/cluster", "/x", "/api/v1/cluster"]


def test_p8_nothing_goes_where_it_would_be_less_safe(cache: Path) -> None:
    known = KnownAgents("", "")
    urls = ("http://10.0.0.2:9100", "https://10.0.0.2:9100", "http://127.0.0.1:9100", "https://localhost:9100")
    headers = {"Prime-Cluster": "c", "Prime-Agents": ", ".join(urls)}
    for host, usable in (
        ("https://10.0.0.1:9100", urls[1:2]),
        ("http://10.0.0.1:9100", urls[:2]),
        ("http://127.0.0.1:9110", urls),
    ):
        known.learn(host, headers)
        assert known.others([]) == list(usable)


def test_what_is_remembered_is_bounded_and_may_be_broken(cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("agent.cli.connection.known_agents.HOSTS_MAX", 2)
    for number in range(4):
        KnownAgents("", "").learn(f"http://h{number}", {"Prime-Cluster": "c", "Prime-Agents": "http://x"})
    assert list(json.loads(cache.read_text())) == ["http://h2", "http://h3"]
    for text in ("[]", "{", '{"http://h3": 1}', '{"http://h3": {}}'):
        cache.write_text(text)
        assert KnownAgents("", "").others(["http://h3"]) == []
