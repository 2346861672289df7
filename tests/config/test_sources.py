"""Settings by flag, environment and file: which counts, what is wrong and where that was said, and what is derived."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

import pytest

from agent.config.settings import SETTINGS, Setting
from agent.config.sources import BY_KEY, LoadedSettings, choose_file, gather, sample
from executors.local.free_memory import FreeMemory
from tests.cli.terminal import prime

ROOT = Path(__file__).parents[2]


def places(found: LoadedSettings) -> list[str]:
    """Where something is wrong: the flag, the variable, or file, line and key, and the text given there."""
    return [error.where for error in found.errors]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """A file with settings."""
    path = tmp_path / "prime.toml"
    path.write_text('data-dir = "data"\nslots = 1\nlog-keep = "1h"\nlabels = {gpu = "yes"}\njoin = []\n')
    return path


def test_a_flag_counts_before_the_environment_and_that_before_the_file(file: Path) -> None:
    found = gather({"slots": "3"}, {"PRIME_SLOTS": "2", "PRIME_LOG_KEEP": "2h", "PRIME_LABELS": ""}, file)
    assert places(found) == []
    assert (found.config.slots, found.where("slots")) == (3, "--slots")
    assert (found.config.log_keep_s, found.where("log_keep_s")) == (7200.0, "PRIME_LOG_KEEP")
    assert (found.config.labels, found.where("labels")) == ((("gpu", "yes"),), f"{file}:4: labels")
    assert (found.config.pull, found.where("pull")) == ("missing", "default")


def test_only_its_flag_makes_an_agent_private(file: Path) -> None:
    found = gather({}, {"PRIME_PRIVATE": "true"}, file)
    assert (found.config.private, found.errors, found.unrecognized) == (False, [], ())
    assert gather({"private": "true"}, {}, file).config.private


def test_all_that_is_wrong_is_told_at_once_with_its_place_in_the_order_of_the_file(file: Path) -> None:
    file.write_text(
        'data_dir = "d"\nslots = "3"\n\n  "pull" = "no"\nbind = "10.0.0.1:1"\njoin = ["a"]\nbootstrap-expect = 3\n'
    )
    found = gather({"data_dir": "d"}, {"PRIME_LOG_KEEP": "long"}, file)
    assert places(found) == [
        f"{file}:1: data_dir",
        f"{file}:2: slots",
        f'{file}:4: pull "no"',
        f'{file}:5: bind "10.0.0.1:1"',  # without a cluster key
        f'{file}:6: join "a"',
        f'{file}:6: join "a"',  # without a cluster key
        'PRIME_LOG_KEEP "long"',
    ]  # and not that --bootstrap-expect has no --join
    assert "'data-dir'" in found.errors[0].reason


@pytest.mark.parametrize(
    ("data", "place", "why"),
    [
        (b"a = 1\nb = [", ":2", "TOML"),
        (b"a = 1\nb = = 2\n", ":2", "TOML"),
        (b"a = 1\n# \xff", ":2", "UTF-8"),
        (b"#" * 300_000, "", "262144"),
        (None, "", "No such file or directory"),
    ],
)
def test_a_file_that_cannot_be_read_is_all_that_is_told(
    data: bytes | None, place: str, why: str, tmp_path: Path
) -> None:
    file = tmp_path / "prime.toml"
    if data is not None:
        file.write_bytes(data)
    (only,) = gather({}, {}, file).errors
    assert only.where == f"{file}{place}"
    assert why in only.reason


def test_a_file_of_windows_says_the_same(tmp_path: Path) -> None:
    file = tmp_path / "prime.toml"
    file.write_bytes(b'\xef\xbb\xbfdata-dir = "d"\r\nslots = 3\r\n')
    found = gather({}, {}, file)
    assert (places(found), found.config.slots, found.given_texts["slots"].line) == ([], 3, 2)


@pytest.mark.parametrize("one", [one for one in SETTINGS.values() if one.kind.shape not in ("FILE", "DIRECTORY")])
def test_p8_no_setting_shows_a_password_whatever_is_wrong_with_it(one: Setting) -> None:
    url = "s3://me:geheim@host/x?token=geheim"
    found = gather({"data_dir": "d"}, {one.variable: url}, None)
    shown = one.masked(url) + "".join(map(str, found.errors)) + one.shown(getattr(found.config, one.field))
    assert "s3://***@host/x?***" in shown
    assert "geheim" not in shown
    assert "geheim" not in one.masked("postgresql://db/x?user=me@example.com&password=geheim")


def test_a_section_is_told_to_be_none(file: Path) -> None:
    file.write_text('[agent]\ndata-dir = "d"\n')
    first = gather({"data_dir": "d"}, {}, file).errors[0]
    assert first.where == f"{file}:1: agent"
    assert "sections" in first.reason


def test_a_password_is_never_shown(file: Path) -> None:
    for url in (
        "postgresql://u:geheim@h/d",
        "postgresql://u:ge/heim@h/d",
        "postgresql://h/d?password=geheim",
        "u:geheim",
    ):
        file.write_text(f'data-dir = "d"\ndatabase = "{url}"\n')
        done = prime("config", "show", file)
        assert "database" in done.out
        assert "heim" not in done.out + done.err + prime("config", "check", "--offline", file).err


def test_the_file_is_the_one_that_is_named() -> None:
    assert choose_file("a", {"PRIME_CONFIG": "b"}) == Path("a")
    assert choose_file(None, {"PRIME_CONFIG": "b"}) == Path("b")
    assert choose_file("", {"PRIME_CONFIG": "b"}) is None


def test_a_variable_that_is_no_setting_is_told_of_unless_kubernetes_has_set_it(file: Path) -> None:
    of_services = {
        "PRIME_SERVICE_HOST": "10.0.0.1",
        "PRIME_SERVICE_PORT": "9100",
        "PRIME_SERVICE_PORT_HTTP": "9100",
        "PRIME_PORT": "tcp://10.0.0.1:9100",
        "PRIME_PORT_9100_TCP": "tcp://10.0.0.1:9100",
        "PRIME_PORT_9100_TCP_PROTO": "tcp",
        "PRIME_AGENTS_PORT_9101_TCP_ADDR": "10.0.0.1",
    }
    known = {"PRIME_CONFIG": "", "PRIME_TOKEN": "x", "PRIME_SLOTS": "1", "SLOTZ": "1"}
    assert gather({}, of_services | known, file).unrecognized == ()
    mistyped = gather({}, {"PRIME_SLOTZ": "geheim", "PRIME_HTTP_PORT": "9100"}, file).unrecognized
    assert [one.where for one in mistyped] == ["PRIME_HTTP_PORT", "PRIME_SLOTZ"]
    done = prime("config", "check", "--offline", file, env={"PRIME_SLOTZ": "geheim"})
    assert done.code == 0
    assert re.search("PRIME_SLOTZ: .*'PRIME_SLOTS'", done.err)
    assert "geheim" not in done.err


def test_config_check_tells_what_the_parts_of_an_agent_know(file: Path) -> None:
    assert prime("config", "check", "--offline", file).code == 0
    file.write_text('data-dir = "d"\ncluster-key = "/nothing"\nexecutors = ["dokcer"]\n')
    done = prime("config", "check", "--offline", file)
    assert done.code == 1
    first, second = done.err.splitlines()[:2]
    assert f'{file}:2: cluster-key "/nothing": ' in first
    assert f'{file}:3: executors "dokcer": ' in second
    assert "'docker'" in second
    errors = prime("config", "check", "--offline", file, "-o", "json")
    assert (errors.code, len(errors.json()["errors"])) == (1, 2)


def test_the_sample_has_every_setting_and_can_be_used(file: Path) -> None:
    """`make reference` writes it."""
    text = (ROOT / "deploy" / "prime.toml").read_text()
    assert text == "\n".join(sample()) + "\n"
    assert list(tomllib.loads(text)) == ["data-dir"]
    every = re.sub(r"^# (?=[a-z-]+ = )", "", text, flags=re.MULTILINE)
    assert list(tomllib.loads(every)) == [one.key for one in SETTINGS.values() if not one.hidden]
    file.write_text(every)
    found = gather({}, {}, file)
    assert places(found) == []
    assert found.used == {one.field for one in BY_KEY.values()}


def test_every_setting_reads_what_it_writes() -> None:
    for one in SETTINGS.values():
        for value in [one.kind.read(one.example)] if one.example else [one.default]:
            assert one.kind.read(one.kind.write(value)) == value, one.key


def test_the_sources_of_secrets_are_tried(tmp_path: Path) -> None:
    file, sources = tmp_path / "prime.toml", tmp_path / "secrets.toml"
    file.write_text(f'data-dir = "data"\nsecret-sources = "{sources}"\n')
    sources.write_text('[shop]\nGOOD = {command = ["echo", "hidden"]}\n')
    done = prime("config", "check", "--offline", file)
    assert (done.code, "hidden" in done.out + done.err) == (0, False)
    sources.write_text('[shop]\nGOOD = {command = ["echo", "x"]}\nBAD = {file = "/nowhere/x"}\n')
    done = prime("config", "check", "--offline", file)
    assert (done.code, "shop: BAD: " in done.err, "GOOD" in done.err) == (1, True, False)
    (error,) = prime("config", "check", "--offline", file, "-o", "json").json()["errors"]
    assert error["where"] == f"{sources}: shop: BAD"
    sources.write_text("[shop]\nBAD = 1\n")
    done = prime("config", "check", "--offline", file)
    assert (done.code, f"{file}:2: secret-sources" in done.err) == (1, True)


def test_config_check_finds_a_server_that_nobody_could_log_in_to(tmp_path: Path) -> None:
    file, data = tmp_path / "prime.toml", tmp_path / "data"
    file.write_text(f'data-dir = "{data}"\nhttp = "0.0.0.0:9100"\nexecutors = ["docker"]\n')
    done = prime("config", "check", "--offline", file)
    assert (done.code, f"{file}:2: http" in done.err, "prime token bootstrap" in done.err) == (1, True, True)
    (error,) = prime("config", "check", "--offline", file, "-o", "json").json()["errors"]
    assert error["where"].startswith(f"{file}:2: http")
    key = tmp_path / "cluster.key"
    assert prime("cluster", "key", "new", "--out", key).code == 0
    with file.open("a") as more:
        more.write(f'join = "10.0.0.1:9101,10.0.0.2:9101"\ncluster-key = "{key}"\nadvertise = "10.0.0.1:9101"\n')
    joins = prime(
        "config", "check", "--offline", file, "-o", "json"
    )  # another agent may have the file with the first token
    assert (joins.code, len(joins.json()["warnings"])) == (0, 1)
    data.mkdir()
    (data / "identity.json").touch()  # its cluster may have tokens
    found = prime("config", "check", "--offline", file, "-o", "json").json()
    assert (found["errors"], [one["area"] for one in found["warnings"]]) == ([], ["data"])


@pytest.mark.parametrize("percent", [1, 80, 100])
def test_task_memory_can_be_a_percentage_of_the_host_or_container(file: Path, percent: int) -> None:
    found = gather({}, {"PRIME_TASK_MEMORY": f"{percent}%"}, file)
    assert places(found) == []
    assert 0 <= FreeMemory().total_bytes() * percent / 100 - found.config.task_memory_bytes < 2**20


@pytest.mark.parametrize("text", ["0%", "101%", "-5%", "0.8%", "%", "80 %", "8Gi%"])
def test_other_percentages_are_rejected(file: Path, text: str) -> None:
    assert places(gather({}, {"PRIME_TASK_MEMORY": text}, file)) == [f'PRIME_TASK_MEMORY "{text}"']
