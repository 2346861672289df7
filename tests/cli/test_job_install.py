"""`prime job install` makes the environments that attempts in an image look for."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.cli.terminal import prime
from tests.plugins.attempts import Files, Host, wheel, write

pytestmark = pytest.mark.system


PROJECT: Final = """\
version: 1
project: {name: shop, variables: {tiny: "1.0"}}
namespaces: [{name: main, job: {path: jobs}}]
"""
MAIN: Final = (
    "import sys, tiny\nprint(tiny.VERSION, sys.prefix)\nopen('/dev/null/ran', 'w') if 'x' in sys.argv else 0\n"
)
WHEELS: Final = {**wheel("1.0"), **wheel("2.0")}
PATH: Final = f"{Path(sys.executable).parent}:{os.defpath}"  # of an image: it has python3 and uv


def project(root: Path, files: Files, **tasks: str) -> Path:
    """Write a project whose jobs have these tasks, and each these files."""
    write(root, {"optimus.yaml": PROJECT, "environments.yaml": 'production: {variables: {tiny: "2.0"}}'})
    entries = sorted({f"./{name.partition('/')[0]}" for name in files})
    for name, task in tasks.items():
        write(
            root / "jobs" / name, {**files, "job.yaml": f"version: 3\nname: {name}\nowner: o\nfiles: {entries}\n{task}"}
        )
    return root


def install(root: Path, *words: str | Path) -> int:
    own = {name: None for name in os.environ if name.startswith(("UV_", "PIP_"))}
    variables = own | {"PATH": PATH, "UV_OFFLINE": "1", "PRIME_PYTHON_CACHE": str(root.with_name("own"))}
    return prime("job", "install", *words, folder=root, env=variables).code


def test_an_attempt_takes_the_environment_of_the_image_only_if_it_has_the_same_packages(tmp_path: Path) -> None:
    config = '{PACKAGES: "tiny=={{ .proj.tiny }}", UV_FIND_LINKS: wheels, ARGS: x, TOKEN: "{{ .secret.TOKEN }}"}'
    files, built = {"main.py": MAIN, **WHEELS}, tmp_path / "built"
    tasks = {
        "one": f"task: {{name: python, executor: kubernetes, config: {config}}}",
        "same": f"steps: {{a: {{task: python, config: {config}}}, b: {{task: shell, config: {{SCRIPT: exit 1}}}}}}",
        "own": 'task: {name: python, config: {INSTALL: "false", PYTHON: /elsewhere}}',
    }
    root = project(tmp_path / "shop", files, **tasks)
    assert install(root, built, "--environment", "production") == 0, "no task runs"
    (environment,) = (ready.parent for ready in built.glob("environments/*/ready"))
    assert list(environment.glob("lib/*/site-packages/__pycache__/tiny.*.pyc"))
    assert install(root, built) == 2, "the folder is not new"

    before = {path: path.lstat().st_mtime_ns for path in built.rglob("*")}
    image = {"PATH": PATH, "PRIME_PYTHON": "", "PRIME_BUILT": str(built), "UV_FIND_LINKS": "wheels"}
    host = Host(tmp_path / "host")
    assert host.run("python", files, PACKAGES="tiny==2.0", **image) == (0, f"2.0 {environment}\n")
    assert host.environments() == []
    code, output = host.run("python", files, PACKAGES="tiny==1.0", **image)
    assert (code, output.startswith("warning: "), output.endswith(f"1.0 {host.environments()[0]}\n")) == (0, True, True)
    assert {path: path.lstat().st_mtime_ns for path in built.rglob("*")} == before


def test_a_database_behind_a_secret_gets_each_driver(tmp_path: Path) -> None:
    drivers = {"psycopg": "3.2", "duckdb": "1.1", "pytz": "1", "sqlalchemy": "2"}
    files = {path: data for name, version in drivers.items() for path, data in wheel(version, name=name).items()}
    task = 'task: {name: sql, config: {QUERY: select 1, UV_FIND_LINKS: wheels, URL: "%s{{ .secret.URL }}"}}'
    for name, start, expected in (("all", "", set(drivers)), ("known", "postgresql://me:", {"psycopg"})):
        assert install(project(tmp_path / name, files, load=task % start), tmp_path / f"{name}.built") == 0
        assert {one.stem for one in tmp_path.glob(f"{name}.built/*/*/lib/*/*/*.py")} - {"_virtualenv"} == expected


def test_packages_that_cannot_be_installed_fail_the_build(tmp_path: Path) -> None:
    task = "task: {name: python, config: {PACKAGES: tiny==3.0, UV_FIND_LINKS: wheels}}"
    assert install(project(tmp_path / "shop", {"main.py": MAIN, **WHEELS}, one=task), tmp_path / "built") == 1
