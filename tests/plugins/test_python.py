"""The task `python` and its environments, with the real uv and packages from local files."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from prime._contract import NOT_INSTALLED, WRONG_CONFIG
from tests.plugins.attempts import Files, Host, finish, wheel, write

pytestmark = pytest.mark.system


SHOW = "import tiny\nprint(tiny.VERSION)\n"
WAIT = "import sys\nprint('waits')\nsys.stdin.read()\n"
LINKS = "--no-index\n--find-links wheels\n"
NO_UV = {"PRIME_UV": "/nowhere/uv"}
RUNNING = f"{sys.version_info.major}.{sys.version_info.minor}"


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def block(*lines: str) -> str:
    return "".join(f"# {line}\n" for line in ("/// script", *lines, "///"))


def last_line(host: Host, files: Files, **config: str) -> str:
    code, output = host.run("python", files, **config)
    assert code == 0, output
    return output.splitlines()[-1]


def until_it_waits(attempt: subprocess.Popen[str]) -> subprocess.Popen[str]:
    assert attempt.stdout is not None
    assert "waits\n" in iter(attempt.stdout.readline, "")
    return attempt


def test_a_script_gets_its_arguments_shared_code_and_outputs_and_decides_the_exit_code(host: Host) -> None:
    script = (
        "import json, os, sys\nfrom lib import shared\n"
        "with open(os.environ['JOB_DIR'] + '/out/outputs.json', 'w') as file:\n"
        "    json.dump([shared.NAME, sys.argv[1:], os.getcwd()], file)\nsys.exit(7)\n"
    )
    files = {"jobs/-load.py": script, "lib/shared.py": "NAME = '{{ kept }}'", "json5.py": "", "hashlib.py": "1 / 0"}
    assert host.run("python", files, FILE="jobs/-load.py", ARGS="--day '1 May' $HOME *") == (7, "")
    (folder,) = host.attempts
    written = json.loads((folder / "out/outputs.json").read_text())
    assert written == ["{{ kept }}", ["--day", "1 May", "$HOME", "*"], str(folder / "in")]


def test_neither_a_script_nor_its_children_see_the_packages_of_prime(host: Host) -> None:
    probe = "from importlib.util import find_spec; print([name for name in ('agent', 'msgspec') if find_spec(name)])"
    script = f"{probe}\nimport subprocess\nsubprocess.run(['python3', '-c', {probe!r}], check=True)\n"
    activated = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "VIRTUAL_ENV": sys.prefix}
    code, output = host.run("python", {"main.py": script}, UV_PYTHON=sys.executable, **activated)
    warning, *lines = output.splitlines()
    assert (code, "UV_PYTHON" in warning, lines) == (0, True, ["[]", "[]"])


@pytest.mark.parametrize(
    ("folder", "config"),
    [
        ("", {"FILE": "-m etl.load"}),
        ("src/", {"FILE": "-m etl.load"}),
        ("src/", {}),
        ("app/src/", {"FILE": "app/scripts/run.py"}),
        ("app/", {"FILE": "-m etl.load", "REQUIREMENTS": "app/pyproject.toml"}),
    ],
)
def test_a_project_imports_its_own_package(host: Host, folder: str, config: dict[str, str]) -> None:
    files = {
        f"{folder}etl/__init__.py": "VAT = 19",
        f"{folder}etl/load.py": "import csv, sys\nfrom . import VAT\nprint(VAT, *sys.argv[1:])",
        "src/csv.py": "1 / 0",  # it must not hide an installed module
        "app/pyproject.toml": PROJECT.replace('"tiny"', ""),
        **dict.fromkeys(("main.py", "app/scripts/run.py"), "import etl.load"),
    }
    assert last_line(host, files, ARGS="a b", **config) == "19 a b"


@pytest.mark.parametrize(
    ("files", "config", "named"),
    [
        ({"src/etl/load.py": "from .rates import VAT"}, {"FILE": "src/etl/load.py"}, "-m etl.load"),
        ({"pyproject.toml": '[tool.poetry.dependencies]\ntiny = "*"'}, {"REQUIREMENTS": "pyproject.toml"}, "export"),
        ({"pyproject.toml": ""}, {}, "REQUIREMENTS"),
        ({".python-version": "3.8.1"}, {}, '"3.8"'),
        ({}, {"UV_ENV_FILE": "a.env"}, "UV_ENV_FILE"),
    ],
)
def test_what_a_run_does_not_follow_is_a_warning(host: Host, files: Files, config: dict[str, str], named: str) -> None:
    _code, output = host.run("python", {"main.py": "", **files}, **config)
    assert any(line.startswith("warning: ") and named in line for line in output.splitlines()), output


def test_the_files_that_a_script_leaves_are_named_and_it_keeps_its_own_sitecustomize(host: Host) -> None:
    script = """import os, pathlib, sys, sitecustomize
for path in map(pathlib.Path, ("shop.db", "pages/1/a", "pages/b", "data/new", "data/old", ".tmp/a")):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("changed")
print(sitecustomize.NAME, os.environ["PYTHONPATH"] == os.getcwd(), ".prime-" in str(sys.path))
"""
    files = {"main.py": script, "data/old": "", "data/same": "", "sitecustomize.py": "NAME = 'own'"}
    code, output = host.run("python", files)
    printed, edited, created = output.splitlines()
    assert (code, printed) == (0, "own True False")
    assert edited.startswith("warning: changes to data/old ")
    assert created.startswith("warning: data/new, pages/, shop.db ")


def test_the_settings_of_one_job_choose_no_packages_for_another(host: Host) -> None:
    files = {"main.py": SHOW, **wheel("1.0"), **wheel("2.0")}
    config = {"PACKAGES": "tiny==2.0", "UV_FIND_LINKS": "wheels"}
    settings = '[tool.uv]\noverride-dependencies = ["tiny==1.0"]\n'
    assert last_line(host, {**files, "pyproject.toml": settings}, **config) == "1.0"
    assert last_line(host, files, **config) == "2.0"


def test_the_stop_signal_reaches_the_script(host: Host) -> None:
    script = f"import signal, sys\nsignal.signal(signal.SIGTERM, lambda *_: sys.exit('stopped'))\n{WAIT}"
    with until_it_waits(host.start("python", {"main.py": script})) as attempt:
        attempt.send_signal(signal.SIGTERM)
        attempt.wait()
        assert finish(attempt) == (1, "stopped\n")


def test_attempts_that_start_together_build_one_environment_and_later_ones_need_no_uv(host: Host) -> None:
    files = {"main.py": block('dependencies = ["tiny"]') + SHOW, **wheel()}
    attempts = [host.start("python", files, UV_FIND_LINKS="wheels") for _ in range(4)]
    results = [finish(attempt) for attempt in attempts]
    assert [(code, output.splitlines()[-1]) for code, output in results] == [(0, "1.0")] * 4
    assert sum("tiny==1.0" in output for _code, output in results) == 1
    changed = {**files, "main.py": files["main.py"] + "print('new code')\n"}
    assert host.run("python", changed, UV_FIND_LINKS="wheels", **NO_UV) == (0, "1.0\nnew code\n")
    assert len(host.environments()) == 1


def test_a_change_of_a_file_that_the_requirements_refer_to_gives_another_environment(host: Host) -> None:
    files = {"main.py": SHOW, "lib/all.txt": "-r base.txt  # pins\n", **wheel("1.0"), **wheel("2.0")}
    for version in ("1.0", "2.0"):
        files["lib/base.txt"] = f"./wheels/tiny-{version}-py3-none-any.whl\n"
        assert last_line(host, files, REQUIREMENTS="lib/all.txt") == version
    files |= wheel("2.0", text="VERSION = 'built again'")
    assert last_line(host, files, REQUIREMENTS="lib/all.txt") == "built again"


def test_the_config_names_packages_unless_a_file_does_and_what_is_unused_is_named(host: Host) -> None:
    files = {"main.py": SHOW, "requirements.txt": f"{LINKS}tiny==2.0\n", **wheel("1.0"), **wheel("2.0")}
    named = {"PACKAGES": "tiny==1.0", "UV_FIND_LINKS": "wheels"}
    code, output = host.run("python", files, **named)
    assert (code, output.splitlines()[-1], "ignored" in output) == (0, "1.0", False)
    code, output = host.run("python", files, REQUIREMENTS="requirements.txt", **named)
    assert (code, output.splitlines()[-1], "PACKAGES" in output) == (0, "2.0", True)
    code, output = host.run("python", files)
    assert (code, "REQUIREMENTS" in output) == (1, True)


def test_requirements_must_be_utf8_but_a_script_may_declare_its_encoding(host: Host) -> None:
    requirements = f"{LINKS}tiny\n".replace("\n", "\r\n")
    files = {"main.py": f"# coding: latin-1\n# é\n{SHOW}".encode("latin-1"), **wheel()}
    assert last_line(host, files | {"r.txt": requirements.encode("utf-8-sig")}, REQUIREMENTS="r.txt") == "1.0"
    code, output = host.run("python", files | {"r.txt": requirements.encode("utf-16")}, REQUIREMENTS="r.txt")
    assert (code != 0, "r.txt is not UTF-8" in output) == (True, True)


def test_the_index_of_pip_counts_for_scripts_but_does_not_outdate_a_lock_file(host: Host) -> None:
    indexes = {name: (host.root / name).as_uri() for name in ("pip", "uv")}
    for name, version in (("pip", "1.0"), ("uv", "2.0")):
        (file,) = package = wheel(version, folder=".")
        write(host.root / name / "tiny", {**package, "index.html": f'<a href="{file}">{file}</a>'})
    files = {"main.py": block('dependencies = ["tiny"]') + SHOW}
    assert last_line(host, files, PIP_INDEX_URL=indexes["pip"]) == "1.0"
    write(host.root, {**files, ".config/uv/uv.toml": f'[[index]]\nurl = "{indexes["uv"]}"\ndefault = true\n'})
    lock = [host.cache.variables(None)["PRIME_UV"], "lock", "--script", "main.py", "--offline", "-p", sys.executable]
    subprocess.run(lock, cwd=host.root, env={"HOME": str(host.root)}, check=True)
    files["main.py.lock"] = (host.root / "main.py.lock").read_text()
    assert last_line(host, files, PIP_INDEX_URL=indexes["pip"]) == "2.0"


PROJECT = '[project]\nname = "p"\nversion = "0"\nrequires-python = ">=3.10"\ndependencies = ["tiny"]\n'


@pytest.mark.parametrize(
    ("command", "requirements"),
    [("lock", "uv.lock"), ("lock --script main.py", ""), ("export -o pylock.toml", "pylock.toml")],
)
def test_a_lock_file_keeps_its_version_when_there_is_a_newer_one(host: Host, command: str, requirements: str) -> None:
    source, index = host.root / "source", host.root / "index"
    write(source, {"pyproject.toml": PROJECT, "main.py": block('dependencies = ["tiny"]') + SHOW})
    write(index, wheel("1.0", folder="."))
    settings = {"UV_FIND_LINKS": str(index), "UV_NO_INDEX": "1"}
    uv = [host.cache.variables(None)["PRIME_UV"], *command.split(), "--offline", "--no-cache", "--quiet"]
    subprocess.run([*uv, "--python", sys.executable], cwd=source, env=settings, check=True)
    write(index, wheel("2.0", folder="."))
    files = {path.name: path.read_text() for path in source.iterdir() if path.is_file()}
    assert last_line(host, files, REQUIREMENTS=requirements, **settings) == "1.0"
    if requirements != "pylock.toml":
        outdated = {
            name: text if "lock" in name else text.replace('"tiny"', '"tiny>1"') for name, text in files.items()
        }
        assert host.run("python", outdated, REQUIREMENTS=requirements, **settings)[0] == NOT_INSTALLED


def test_the_version_of_python_comes_from_the_config_else_from_the_script(host: Host) -> None:
    show = "import sys\nprint('%d.%d' % sys.version_info[:2])\n"
    assert last_line(host, {"main.py": block(f'requires-python = ">={RUNNING}"') + show}) == RUNNING
    assert last_line(host, {"main.py": show}, PYTHON=RUNNING) == RUNNING
    future = {"main.py": block('requires-python = ">=3.99"') + show, "r.txt": ""}
    assert host.run("python", future)[0] == NOT_INSTALLED
    assert last_line(host, future, PYTHON=RUNNING) == RUNNING
    assert host.run("python", future, REQUIREMENTS="r.txt")[0] == NOT_INSTALLED
    assert host.run("python", {"main.py": show}, PYTHON="3.99")[0] == NOT_INSTALLED


def test_without_installing_the_script_runs_with_the_python_that_is_there(host: Host) -> None:
    files = {"main.py": block('dependencies = ["absent"]') + "import msgspec, sys\nprint(sys.prefix)\n"}
    assert last_line(host, files, INSTALL="false", PYTHON=sys.executable, **NO_UV) == sys.prefix
    assert last_line(host, files, INSTALL="False", PATH=str(Path(sys.executable).parent)) == sys.prefix
    assert host.environments() == []


@pytest.mark.parametrize(
    ("files", "config", "code", "named"),
    [
        ({"load.py": ""}, {"FILE": "laod.py"}, WRONG_CONFIG, "load.py"),
        ({}, {"REQUIREMENTS": "r.txt"}, WRONG_CONFIG, "r.txt"),
        ({"uv.lock": ""}, {"REQUIREMENTS": "uv.lock"}, WRONG_CONFIG, "pyproject.toml"),
        ({"main.py.lock": ""}, {"REQUIREMENTS": "main.py.lock"}, WRONG_CONFIG, "# /// script"),
        ({"main.py": "# /// script\n# dependencies = []\n"}, {}, WRONG_CONFIG, "main.py"),
        ({}, {"FILE": "-m etl.load --day 1"}, WRONG_CONFIG, "ARGS"),
        ({}, {"INSTALL": "no"}, WRONG_CONFIG, "INSTALL"),
        ({}, {"ARGS": "it's"}, WRONG_CONFIG, "ARGS"),
        ({}, {"INSTALL": "false", "PYTHON": "3.99"}, WRONG_CONFIG, "3.99"),
        ({}, NO_UV, NOT_INSTALLED, "/nowhere/uv"),
        ({}, {"PRIME_CACHE": "/dev/null/cache"}, NOT_INSTALLED, "/dev/null/cache"),
        ({"main.py": block('dependencies = ["absent"]')}, {}, NOT_INSTALLED, "absent"),
        ({"main.py": block("dependencies = [")}, {}, NOT_INSTALLED, "main.py"),
    ],
)
def test_a_mistake_is_named_and_leaves_nothing_in_the_cache(
    host: Host, files: Files, config: dict[str, str], code: int, named: str
) -> None:
    exit_code, output = host.run("python", {"main.py": "", **files}, **config)
    assert (exit_code, named in output, "Traceback" in output) == (code, True, False), output
    assert host.environments() == []


def test_an_environment_that_an_ended_attempt_left_half_built_is_built_again(host: Host) -> None:
    files = {"main.py": SHOW, "r.txt": f"{LINKS}tiny\n", **wheel()}
    assert last_line(host, files, REQUIREMENTS="r.txt") == "1.0"
    (environment,) = host.environments()
    for path in (environment / "ready", *environment.rglob("tiny.py")):
        path.unlink()
    assert last_line(host, files, REQUIREMENTS="r.txt") == "1.0"


def test_a_full_cache_drops_the_environment_used_longest_ago_but_none_in_use_p12(tmp_path: Path) -> None:
    host = Host(tmp_path, limit_bytes=3_700_000)  # for three of them

    def files(version: str, script: str = SHOW) -> Files:
        return {"main.py": script, "r.txt": f"{LINKS}tiny\n", **wheel(version, text="#" * 1_000_000)}

    with until_it_waits(host.start("python", files("1.0", WAIT + SHOW), REQUIREMENTS="r.txt")) as running:
        for version in ("2.0", "3.0", "2.0", "4.0"):
            assert last_line(host, files(version), REQUIREMENTS="r.txt") == version
        kept = [info.name for folder in host.environments() for info in folder.rglob("tiny-*")]
        assert sorted(kept) == [f"tiny-{version}.dist-info" for version in ("1.0", "2.0", "4.0")]
        assert finish(running) == (0, "1.0\n")
    assert last_line(host, files("2.0"), REQUIREMENTS="r.txt", **NO_UV) == "2.0"
