"""Commands behind HTTPS_PROXY and HTTP_PROXY. Only the proxy of a test knows the host `prime.invalid`."""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import threading
from base64 import b64encode
from pathlib import Path

import pytest

from agent.cli.connection import context_file
from agent.cli.connection.known_agents import KnownAgents
from agent.client.client import Client, Refused, Unreachable
from agent.client.connections import Connections
from agent.util.proxies import from_environment
from tests.api.harness import in_loop
from tests.cli.server import Request, drops, says, serving
from tests.cli.terminal import prime
from tests.framework import certificates
from tests.framework.waiting import WAIT_S
from tests.leader.addresses import closed_port
from tests.leader.proxy_server import proxying

HOST = "prime.invalid"
LOGIN = "ann:s%40cret%2F@"
BASIC = f"Basic {b64encode(b'ann:s@cret/').decode()}"


def through(proxy: str, *hosts: str, ca: Path | str = "") -> Client:
    url = proxy.replace("//", f"//{LOGIN}")
    return Client(list(hosts), ca=str(ca), proxies=from_environment({"HTTP_PROXY": url, "HTTPS_PROXY": url}))


def variables(proxy: str) -> dict[str, str]:
    return {"http_proxy": proxy, "https_proxy": proxy, "no_proxy": ""}


def tls(certificate: Path, key: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


def test_a_command_asks_a_remote_agent_through_the_proxy_and_a_local_one_directly() -> None:
    with serving(says({})) as proxy, serving(says({})) as local:
        environment = variables(proxy.url.replace("//", f"//{LOGIN}"))
        for host in (HOST, local.url):
            assert prime("open", "--print", "--host", host, env=environment).code == 0
    assert [(one.path, one.headers["Proxy-Authorization"]) for one in proxy.asked] == [
        (f"http://{HOST}:9100/api/v1/me", BASIC)
    ]
    assert [one.headers["Proxy-Authorization"] for one in local.asked] == [None]


def test_the_agents_of_this_host_are_reached_directly_under_any_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    with serving(says({})) as proxy, serving(says({}), says({})) as local:
        url = local.url.replace("127.0.0.1", "127.1")  # the resolver takes this for an address, the rule for a name
        (tmp_path / "agent.json").write_text(json.dumps({"http": url}))
        environment = variables(proxy.url)
        assert prime("agent", "ready", env={**environment, "PRIME_DATA_DIR": str(tmp_path)}).code == 0
        with context_file.changing() as contexts:
            contexts.by_name["dev"] = context_file.Context((url,), pid=os.getpid())
        assert prime("open", "--print", "--context", "dev", env=environment).code == 0
        assert (len(local.asked), len(proxy.asked)) == (2, 0)
        assert prime("open", "--print", "--host", url + "/other", env=environment).code == 0
        assert len(proxy.asked) == 1


def test_no_proxy_is_compared_with_the_port_of_the_scheme() -> None:
    connections = Connections("", from_environment({**variables("proxy:1"), "no_proxy": "a:443,[fd00::1]:9100"}))
    urls = ("https://a/prime", "http://[fd00::1]:9100", "http://a", "https://[fd00::1]")
    assert [connections.proxy_for(url) is None for url in urls] == [True, True, False, False]


@pytest.mark.parametrize("secure_proxy", [False, True])
@in_loop
async def test_a_tunnel_keeps_the_login_from_the_agent_and_checks_its_certificate(
    tmp_path: Path, secure_proxy: bool
) -> None:
    certificate, key = certificates.make(tmp_path, host=HOST)
    context = tls(certificate, key)
    with serving(says({"n": 1}), tls=context) as agent:
        async with proxying(agent.server_port, tls=context if secure_proxy else None) as proxy:
            with pytest.raises(Unreachable, match=r"cannot reach any agent.*--ca"):  # nothing was sent
                await asyncio.to_thread(through(proxy.url, f"https://{HOST}").post, "/x")
            client = through(proxy.url, f"https://{HOST}", ca=certificate)
            assert await asyncio.to_thread(client.copy().post, "/x") == {"n": 1}
    assert proxy.asked[-1].startswith(f"CONNECT {HOST}:443 ")
    assert BASIC in proxy.heads[-1]
    assert [one.headers["Proxy-Authorization"] for one in agent.asked] == [None]


@in_loop
async def test_a_write_that_the_proxy_refuses_goes_to_the_next_host() -> None:
    with serving(says({"n": 1})) as other:
        async with proxying(other.server_port, refusal=407) as proxy:
            assert await asyncio.to_thread(through(proxy.url, f"https://{HOST}", other.url).post, "/x") == {"n": 1}
            with pytest.raises(Unreachable, match=f"{proxy.url}.*407.*USER:PASSWORD"):
                await asyncio.to_thread(through(proxy.url, f"https://{HOST}").post, "/x")


def test_a_write_that_the_proxy_has_received_is_not_sent_again() -> None:
    with serving(drops) as proxy, serving(says({})) as other:
        with pytest.raises(Unreachable, match=f"{proxy.url}.*may have taken effect"):
            through(proxy.url, f"http://{HOST}", other.url).post("/x")
        assert not other.asked


@pytest.mark.parametrize("status", [500, 502, 503])
def test_a_read_goes_on_with_a_known_agent_through_the_proxy(
    status: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    KnownAgents("", "").learn(f"http://{HOST}", {"Prime-Cluster": "c", "Prime-Agents": f"http://b.{HOST}"})

    def fails(request: Request) -> None:
        request.send(b"<h1>", status)

    with serving(fails, says({"cluster": "c"}), fails, says({})) as proxy:
        assert prime("open", "--print", "--host", f"http://{HOST}", env=variables(proxy.url)).out == (
            f"http://b.{HOST}/ui/\n"
        )


def test_errors_name_the_proxy_and_never_its_password() -> None:
    with closed_port() as closed:
        done = prime("open", "--host", HOST, env=variables(closed.replace("//", f"//{LOGIN}")))
    assert done.code == 3
    assert [part in done.err for part in (closed, "http_proxy", "NO_PROXY", "cret")] == [True, True, True, False]
    with serving(lambda request: request.send(b"", 407)) as proxy, pytest.raises(Refused, match=proxy.url) as refused:
        through(proxy.url, f"http://{HOST}").get("/x")
    assert "cret" not in str(refused.value)


@pytest.mark.parametrize("url", ["socks5://u:secret@p.invalid", "http://secret:12/3@p.invalid", "u:secret@p:x", "://"])
def test_an_invalid_proxy_is_reported_only_where_it_is_needed(url: str) -> None:
    done = prime("open", "--host", HOST, env=variables(url))
    assert (done.code, "http_proxy" in done.err, "secret" in done.err) == (3, True, False)
    with serving(says({})) as local:
        assert prime("open", "--print", "--host", local.url, env=variables(url)).code == 0


def test_a_stream_without_chunks_arrives_as_it_is_sent() -> None:
    received, in_time = threading.Event(), list[bool]()

    def streams(request: Request) -> None:
        request.wfile.write(b"HTTP/1.0 200 OK\r\n\r\nevent: line\ndata: 1\n\n")
        in_time.append(received.wait(WAIT_S))
        request.wfile.write(b"event: end\ndata: 2\n\n")
        request.drop()

    with serving(streams) as proxy:
        events = through(proxy.url, f"http://{HOST}").events("/x")
        assert next(events).data == 1
        received.set()
        assert [event.data for event in events] == [2]
    assert in_time == [True]


def test_a_login_page_is_not_taken_for_a_log() -> None:
    page = b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: 4\r\n\r\n<h1>"

    def sends(request: Request) -> None:
        request.wfile.write(page)

    with serving(sends) as proxy, pytest.raises(Unreachable, match="login"):
        next(Client([proxy.url]).text("/x"))
