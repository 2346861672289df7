"""`prime init`: a new project folder, with a first job, its tests and a CI file."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import click

from agent import __version__
from agent.cli import formatting
from agent.cli.common import USAGE, fail, user_name
from agent.cli.lazy import Command

PROJECT: Final = """\
version: 1
project:
  name: {name}
namespaces:
  - name: main
    job:
      path: jobs
"""
JOB: Final = """\
version: 3
name: hello
owner: {owner}
schedule:
  start_date: "2026-01-01"
  interval: 0 2 * * *                 # every night at 2, in UTC
task:
  name: shell
  window: {{size: 1d}}                  # the day before
  config:
    SCRIPT: |
      set -e                          # stop at the first command that fails
      echo "hello, {{{{ .START_DATE }}}}"
      echo '{{"rows": 42}}' > "$JOB_DIR/out/outputs.json"
"""
TEST: Final = """\
version: 1
at: 2026-01-05T02:00:00Z              # the time that the runs stand for

tests:
  - name: it runs every night for the day before
    scope: none                       # compiled, not run
    expect:
      ticks: [2026-01-05T02:00:00Z, 2026-01-06T02:00:00Z]
      window: {start: 2026-01-04T00:00:00Z, end: 2026-01-05T00:00:00Z}

  - name: it greets the day and counts rows
    given: {/shell: real}             # without this, the task would succeed without doing anything
    expect:
      state: success
      /shell: {output: {has: "hello, 2026-01-04"}, outputs: {rows: 42}}
"""
GITHUB: Final = """\
name: prime
on: [push, pull_request]
permissions: {{contents: read}}
jobs:
  test:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: {{python-version: "3.12"}}
      - name: Install prime
        env:
          # A variable of the repository: the URL or file of the wheel prime_engine-{version}-py3-none-any.whl
          PACKAGE: ${{{{ vars.PRIME_PACKAGE }}}}
        run: pip install "${{PACKAGE:?set the variable PRIME_PACKAGE of this repository to the wheel of prime}}"
      - run: prime job validate
      - run: prime test
"""
GITLAB: Final = """\
test:
  image: python:3.12
  script:
    # A variable of the project: the URL or file of the wheel prime_engine-{version}-py3-none-any.whl
    - pip install "${{PRIME_PACKAGE:?set the CI variable PRIME_PACKAGE to the wheel of prime}}"
    - prime job validate
    - prime test --junit results.xml
  artifacts:
    when: always
    reports: {{junit: results.xml}}
"""
CI: Final = {"github": (".github/workflows/prime.yaml", GITHUB), "gitlab": (".gitlab-ci.yml", GITLAB)}
_NOT_IN_NAME: Final = re.compile(r"[^a-zA-Z0-9_\-.]+")


@click.command(cls=Command)
@click.argument("folder", required=False, default=".", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--ci", type=click.Choice([*CI, "none"]), default="github", show_default=True, help="CI server that runs the tests."
)
def init(folder: Path, ci: str) -> None:
    """Create a project in FOLDER, with a first job, its tests and a CI file. Existing files stay as they are."""
    name = _NOT_IN_NAME.sub("-", folder.resolve().name).strip("-_.") or "first"
    owner = _NOT_IN_NAME.sub("-", user_name()) or "me"
    files = {
        "optimus.yaml": PROJECT.format(name=name),
        "jobs/hello/job.yaml": JOB.format(owner=owner),
        "jobs/hello/job.test.yaml": TEST,
    }
    if ci in CI and (repository := _repository_above(folder)) is not None:
        formatting.note(f"no CI file was created, as CI servers read it in {repository}: run `prime test` from there")
    elif ci in CI:
        file, text = CI[ci]
        files[file] = text.format(version=__version__)
    if existing := [file for file in files if (folder / file).exists()]:
        fail(f"{folder / existing[0]} exists already; choose another folder", USAGE)
    try:
        for file, text in files.items():
            (folder / file).parent.mkdir(parents=True, exist_ok=True)
            (folder / file).write_text(text)
            click.echo(f"created {folder / file}")
    except OSError as error:
        fail(f"{error.filename} cannot be written: {error.strerror}", USAGE)
    change = "" if folder.resolve() == Path.cwd() else f"cd {folder} && "
    formatting.note(f"try: {change}prime test")


def _repository_above(folder: Path) -> Path | None:
    """Return the root of the Git repository that has `folder` below it, None if the folder is a root itself."""
    folder = folder.resolve()
    root = next((place for place in (folder, *folder.parents) if (place / ".git").exists()), folder)
    return None if root == folder else root
