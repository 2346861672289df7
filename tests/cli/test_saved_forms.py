"""Project folders in the forms in which people, editors, Windows and browsers leave them.

Each form gives what the clean folder gives, or a problem that names the file.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import pytest

from agent.config.sources import gather
from agent.jobspec.errors import Severity
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from agent.project.job_bundles import bundle_of, compile_job
from agent.project.job_search import find_job
from agent.security import key_file, token_file
from tests.cli.terminal import prime

FILES = {
    "p/optimus.yaml": "project: {name: shop}\nnamespaces: [{name: sales, job: {path: jobs}}]\n",
    "p/plugins/sql.yaml": "name: sql\nplugintype: task\nimage: x\n",
    "p/jobs/this.yaml": "owner: sales\n",
    "p/jobs/load/job.yaml": "version: 3\nname: load\ntask: {name: sql, window: {size: 1d}, config: {MODE: append}}\n",
    "p/jobs/load/assets/query.sql": "select 1\n",
    "elsewhere/x": "",
}
LOAD = "p/jobs/load/"
Change = Callable[[Path], object]


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


def renamed(old: str, new: str) -> Change:
    return lambda root: (root / old).rename(root / new)


def beside(name: str, data: bytes = b"\0\xff {{ .") -> Change:
    return lambda root: (root / name).write_bytes(data)


def moved_and_linked(name: str) -> Change:
    def change(root: Path) -> None:
        (root / name).rename(root / "elsewhere/moved")
        (root / name).symlink_to(root / "elsewhere/moved")

    return change


def read(root: Path) -> tuple[list[tuple[str, str, dict[str, bytes]]], list[str], list[str]]:
    """The jobs with their owners and assets; the files with errors; those with warnings."""
    from agent.jobspec.files.job import parse_job

    folder = load_folder(root / "p")
    report = validate(folder)
    jobs = []
    for job in folder.jobs():
        spec = parse_job(job.file.text, job.file.path, job.file.parents).draft
        assert spec is not None
        jobs.append((spec.name, spec.owner, job.file.assets))
    errors, warnings = ([one.file for one in report.of(kind)] for kind in (Severity.ERROR, Severity.WARNING))
    return jobs, errors, warnings


CLEAN = [("load", "sales", {"query.sql": b"select 1\n"})]


@pytest.mark.parametrize(
    "change",
    [
        *(beside(LOAD + name) for name in ("job.yaml~", ".job.yaml.swp", "Copy of job.yaml", "job.yml", "#job.yaml#")),
        *(beside(f"{LOAD}assets/{name}") for name in ("query.sql~", ".query.sql.swp", ".DS_Store", "._query.sql")),
        *(beside(f"p/plugins/{name}") for name in ("sql.yaml~", ".sql.yaml.swp", "._sql.yaml")),
        lambda root: (root / LOAD / "assets/.#query.sql").symlink_to("me@host.12:34"),
        lambda root: (root / "p/plugins/.#sql.yaml").symlink_to("me@host.12:34"),
        lambda root: (root / "p/jobs/loop").symlink_to(".."),
        renamed("p/plugins/sql.yaml", "p/plugins/sql.yml"),
        renamed("p/plugins/sql.yaml", "p/plugins/SQL.YAML"),
        *(moved_and_linked(name) for name in ("p/jobs", "p/plugins", LOAD + "job.yaml", LOAD + "assets")),
        moved_and_linked(LOAD + "assets/query.sql"),
    ],
)
def test_these_folders_are_read_as_the_clean_one(root: Path, change: Change) -> None:
    change(root)
    assert read(root) == (CLEAN, [], [])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        *(
            ("jobs/load/job.yaml", f"jobs/load/{name}")
            for name in ("job.yml", "Job.yaml", "job.yaml.txt", "job (1).yaml")
        ),
        *(("jobs/this.yaml", f"jobs/{name}") for name in ("this.yml", "This.yaml", "this.yaml.txt")),
        ("plugins", "Plugins"),
        ("plugins/sql.yaml", "plugins/sql.yaml.txt"),
    ],
)
def test_a_file_that_is_not_read_for_its_name_is_a_warning(root: Path, old: str, new: str) -> None:
    renamed(f"p/{old}", f"p/{new}")(root)
    jobs, _errors, warnings = read(root)
    assert (jobs == CLEAN, warnings) == (old.startswith("plugins"), [new])


@pytest.mark.parametrize("name", ["jobs/load/Assets", "jobs/load/asset"])
def test_a_misnamed_folder_of_assets_is_an_error(root: Path, name: str) -> None:
    renamed("p/jobs/load/assets", f"p/{name}")(root)
    assert read(root)[1] == [name]


@pytest.mark.parametrize(("name", "is_error"), [("jobs/load", False), ("jobs/load/assets/parts", True)])
def test_a_linked_folder_that_is_not_followed_is_reported(root: Path, name: str, is_error: bool) -> None:
    (root / "p" / name).mkdir(exist_ok=True)
    moved_and_linked(f"p/{name}")(root)
    assert read(root)[1:] == (([name], []) if is_error else ([], [name]))


JOB = """\
version: 3
name: load
task:
  name: sql
  config:
    MODE: "append"
    SCRIPT: |
      set -e
      echo x
"""


def saved(root: Path, text: str, encoding: str = "utf-8") -> tuple[dict[str, str] | None, list[tuple[int, str]]]:
    """The task's config, and the places of the problems, of a job that was saved like this."""
    from agent.jobspec.files.job import parse_job

    (root / LOAD / "job.yaml").write_bytes(text.encode(encoding))
    folder = load_folder(root / "p")
    report = validate(folder)
    (job,) = folder.jobs()
    spec = parse_job(job.file.text, job.file.path, job.file.parents).job
    return spec and spec.task.config, [(one.line, one.key) for one in report.problems]


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        (JOB, "utf-8-sig"),
        *((JOB.replace("\n", end), encoding) for end in ("\r\n", "\r") for encoding in ("utf-8", "utf-8-sig")),
        (JOB.replace("\n", "\r\n", 4), "utf-8"),
        (JOB.replace(": ", ":\t"), "utf-8"),
        (JOB.replace("load\n", "load \t \n"), "utf-8"),
        (f"---\n{JOB}...\n\n\n", "utf-8"),
        (JOB.replace("\n", "\n\n   \n", 1), "utf-8"),
    ],
)
def test_a_job_saved_like_this_is_the_same(root: Path, text: str, encoding: str) -> None:
    assert saved(root, text, encoding) == ({"MODE": "append", "SCRIPT": "set -e\necho x\n"}, [])


@pytest.mark.parametrize(
    ("old", "new", "line", "key"),
    [
        ('"append"', "\u201cappend\u201d", 6, "task.config.MODE"),
        ('"append"', "\u2018append\u2019", 6, "task.config.MODE"),
        ('"append"', "append\xa0", 6, "task.config.MODE"),
        ('"append"', '"append\u200b"', 6, "task.config.MODE"),
        ('"append"', "append\xa0# or replace", 6, "task.config.MODE"),
        ("task:", "labels: {team\xa0: x}\ntask:", 3, "labels.team\xa0"),
        ("echo x", "echo\xa0x", 7, "task.config.SCRIPT"),
    ],
)
def test_characters_that_look_like_others_are_a_warning(root: Path, old: str, new: str, line: int, key: str) -> None:
    config, problems = saved(root, JOB.replace(old, new))
    assert config is not None
    assert problems == [(line, key)]


def test_descriptions_may_have_any_characters(root: Path) -> None:
    assert saved(root, "description: \u201cVentes\xa05\xa0%\u201d\n" + JOB)[1] == []


@pytest.mark.parametrize(
    ("text", "encoding", "cause"),
    [
        (JOB, "utf-16", "UTF-8"),
        (JOB, "utf-16-le", "UTF-8"),
        ("# d\xe9j\xe0 vu\n" + JOB, "latin-1", "UTF-8"),
        (f"```yaml\n{JOB}```\n", "utf-8", "fence"),
        (JOB.replace("  name", "\tname"), "utf-8", "tab"),
        (JOB.replace("  ", "\xa0\xa0"), "utf-8", "U+00A0"),
        (JOB + "hooks:\n  \u2013 name: a\n    config: {}\n", "utf-8", "hyphen"),
        (JOB.replace('"append"', "\u201ca: b\u201d"), "utf-8", "curly"),
        (f"<<<<<<< HEAD\n{JOB}=======\n{JOB}>>>>>>> other\n", "utf-8", "merge"),
        (JOB + "\x1a", "utf-8", "U+001A"),
    ],
)
def test_the_cause_of_an_unreadable_job_is_named(root: Path, text: str, encoding: str, cause: str) -> None:
    (root / LOAD / "job.yaml").write_bytes(text.encode(encoding))
    errors = validate(load_folder(root / "p")).of(Severity.ERROR)
    assert errors[0].file == "jobs/load/job.yaml"
    assert cause in errors[0].message


QUERY = "-- caf\xe9\nselect '{{ .DSTART | Date }}'\n"
READ = "-- caf\xe9\nselect '2026-01-01'\n"
PLAIN = "-- caf\xe9\nselect 1\n"
SCRIPT = "#!/bin/sh\nset -e\necho x\n"


@pytest.mark.parametrize(
    ("name", "data", "expected", "warned"),
    [
        ("query.sql", QUERY.encode(), READ.encode(), False),
        ("query.sql", QUERY.encode("utf-8-sig"), READ.encode(), True),
        ("query.sql", QUERY.replace("\n", "\r\n").encode(), READ.replace("\n", "\r\n").encode(), False),
        ("query.sql", QUERY.replace("\n", "\r").encode(), READ.encode(), True),  # all of it would be a comment
        ("run", SCRIPT.replace("\n", "\r").encode(), SCRIPT.encode(), True),
        ("run.sh", SCRIPT.replace("\n", "\r\n").encode("utf-8-sig"), SCRIPT.encode(), True),
        # Data is the task's own: Excel needs the mark, and an installer may have a binary part.
        ("list.csv", PLAIN.replace("\n", "\r\n").encode("utf-8-sig"), None, False),
        ("list.csv", PLAIN.encode("utf-16"), None, False),
        ("setup.sh", SCRIPT.encode() + b"\0\xff\xfe\r\n", None, False),
        ("image.png", b"\x89PNG\r\n\x1a\n\0{{ .X }}\xff", None, False),
    ],
)
def test_tasks_get_assets_as_they_can_read_them(
    root: Path, name: str, data: bytes, expected: bytes | None, warned: bool
) -> None:
    (root / LOAD / "assets" / name).write_bytes(data)
    folder = load_folder(root / "p")
    job, spec = find_job(folder, "load")
    files = compile_job(bundle_of(folder, job, spec), job, datetime(2026, 1, 2, tzinfo=UTC)).files
    assert files[name] == (data if expected is None else expected)
    assert [one.file for one in validate(folder).problems] == [f"jobs/load/assets/{name}"] * warned


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "cp1252"])
@pytest.mark.parametrize(("name", "text"), [("query.sql", PLAIN), ("run.sh", PLAIN), ("list.csv", QUERY)])
def test_an_asset_that_is_not_utf8_is_rejected_but_a_stored_one_stays_as_it_is(
    root: Path, name: str, text: str, encoding: str
) -> None:
    (root / LOAD / "assets" / name).write_bytes(data := text.encode(encoding))
    folder = load_folder(root / "p")
    found = [(one.file, one.severity, "UTF-8" in one.message) for one in validate(folder).problems]
    assert found == [(f"jobs/load/assets/{name}", "error", True)]
    job, spec = find_job(folder, "load")
    assert compile_job(bundle_of(folder, job, spec), job, datetime(2026, 1, 2, tzinfo=UTC)).files[name] == data


@pytest.mark.parametrize("name", ["Query.sql", "query.SQL", "query.sql.txt"])
@pytest.mark.parametrize(
    "reads", ["defaultassets: [{name: query.sql, value: x}]", "asset_parsers: {bq: [{filepath: /data/in/query.sql}]}"]
)
def test_an_asset_that_the_plugin_does_not_find_for_its_name_is_a_warning(root: Path, name: str, reads: str) -> None:
    with (root / "p/plugins/sql.yaml").open("a") as file:
        file.write(reads)
    assert read(root)[1:] == ([], [])
    (root / LOAD / "assets/query.sql").rename(root / LOAD / "assets" / name)
    assert read(root)[1:] == ([], ["jobs/load/job.yaml"])


def test_an_included_template_brings_no_byte_order_mark(root: Path) -> None:
    assets = root / LOAD / "assets"
    (assets / "query.sql").write_text('select {{ template "a.tmpl" }}, {{ template "b.txt" }}')
    (assets / "a.tmpl").write_bytes("1".encode("utf-8-sig"))
    (assets / "b.txt").write_bytes("{{ 2 }}".encode("utf-8-sig"))
    folder = load_folder(root / "p")
    job, spec = find_job(folder, "load")
    files = compile_job(bundle_of(folder, job, spec), job, datetime(2026, 1, 2, tzinfo=UTC)).files
    assert files["query.sql"] == b"select 1, 2"


def test_an_unreadable_file_of_the_project_is_reported_once(root: Path) -> None:
    (root / "p/optimus.yaml").write_text("project: {name: shop, preset_path: presets.yaml}\n")
    for name in ("plugins/sql.yaml", "presets.yaml"):
        (root / "p" / name).write_bytes("x: 1".encode("utf-16"))
    assert [one.file for one in load_folder(root / "p").problems] == ["presets.yaml", "plugins/sql.yaml"]


SETTINGS = """\
data-dir = "/srv/prime"
labels = [
\t"zone=a",
]
log-keep = "720h"
"""


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_settings_are_read_in_any_of_these_forms(tmp_path: Path, encoding: str, end: str) -> None:
    file = tmp_path / "prime.toml"
    file.write_bytes(SETTINGS.replace("\n", end).encode(encoding))
    found = gather({}, {}, file)
    assert (found.errors, found.misleading) == ([], ())
    assert (found.config.data_dir, found.config.log_keep_s) == (Path("/srv/prime"), 720 * 3600)


@pytest.mark.parametrize(
    ("old", "new", "encoding", "cause"),
    [
        ("", "", "utf-16", "UTF-8"),
        ("", "", "utf-16-le", "UTF-8"),
        ('"720h"', "\u201c720h\u201d", "utf-8", "curly"),
        ("log-keep =", "log-keep\xa0=", "utf-8", "U+00A0"),
    ],
)
def test_the_cause_of_unreadable_settings_is_named(
    tmp_path: Path, old: str, new: str, encoding: str, cause: str
) -> None:
    file = tmp_path / "prime.toml"
    file.write_bytes(SETTINGS.replace(old, new).encode(encoding))
    assert cause in gather({}, {}, file).errors[0].reason


def test_an_invisible_character_in_a_setting_is_a_warning(tmp_path: Path) -> None:
    """The agent would begin with an empty data directory."""
    file = tmp_path / "prime.toml"
    file.write_text(SETTINGS.replace("/srv/prime", "/srv/prime\u200b"))
    found = prime("config", "check", "--offline", file, "-o", "json").json()["warnings"]
    (warning,) = (one for one in found if one["area"] == "settings")
    assert warning["where"] == f"{file}:1: data-dir"


@pytest.mark.parametrize("encoding", ["ascii", "utf-8-sig"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n", "\r", " \n\n"])
def test_keys_and_tokens_are_read_in_any_of_these_forms(tmp_path: Path, encoding: str, end: str) -> None:
    file = tmp_path / "secret"
    file.touch(0o600)
    file.write_bytes(f"{'ab' * 32}{end}".encode(encoding))
    assert token_file.read(file, "--token-file") == "ab" * 32
    text, _status = key_file.read(file, "", "")
    assert [key for _place, key, _next in key_file.keys_in(text, "")] == [b"\xab" * 32]


def test_a_misnamed_project_file_is_named(root: Path) -> None:
    renamed("p/optimus.yaml", "p/optimus.yml")(root)
    assert "optimus.yml" in prime("job", "apply", folder=root / "p" / "jobs").err
