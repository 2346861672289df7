"""The job that `prime init` writes for each dbt project in a folder or one level below it."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import yaml
from pathspec import GitIgnoreSpec

from agent.jobspec.render.config_names import COMPUTED
from agent.project.dbt_parts import PROJECT_FILE, parts_of
from agent.project.sent_files import IGNORE_FILE, NEVER_SENT, Packer
from agent.util.text import listed

PROFILES: Final = "profiles.yml"
TESTED: Final = {"dbt-core": "==1.10.23", "dbt-duckdb": "==1.12.0", "dbt-postgres": "==1.11.0"}
JOB: Final = """\
version: 3
name: {name}
owner: {owner}
schedule:
  start_date: "2026-01-01"
  interval: 0 3 * * *                 # every night at 3, in UTC
files: {files}
behavior:
  needs_ticks: latest                 # each run builds all data; write `all` if it builds only its own day
  max_active_runs: 1                  # two runs must not build the same model at once
task:
  name: dbt                           # runs `dbt build`
  window: {{size: 1d}}
  config:
    MODELS: "true"                    # each model is a table of prime
    TABLE_STATS: "true"               # reads their columns, and counts the rows of tables
{config}"""
_REQUIREMENTS: Final = ("uv.lock", "poetry.lock", "requirements*.txt", "requirements/*.txt", "pyproject.toml")
_VERSIONS: Final = r"(?:\s*,?\s*[<>=~!]=?\s*\d[\w.*]*)*"
_VARIABLE: Final = re.compile(r"""env_var\s*\([\s\\'"]+(\w+)[\s\\'"]+\)""")  # without a default
_PATH_START: Final = re.compile(r"""(?<![\w./-])(?:\./)?([\w.-]+(?=[/'"])|[\w-]+\.[\w.]+)""")
_INCREMENTAL: Final = re.compile(r"""materialized['"]?\s*[=:]\s*['"]?incremental""")
_SECRET: Final = re.compile("secret|pass|token|private_key", re.IGNORECASE)
_PRIVATE: Final = re.compile(r"(?i)\.?(secrets?|credentials)(\.\w+)?|.*\.(p8|p12|env|netrc|pgpass|tfvars|tfstate.*)")
_KEY_FILES: Final = ("", ".json", ".pem", ".key")  # the suffixes of files in which a private key is sought
_SOURCES: Final = ("model", "macro", "seed", "snapshot", "test")  # each has a key of the project file with its folders


@dataclass(slots=True)
class DbtJobs:
    """The files to create, by path, and what the user must know."""

    files: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


def dbt_jobs(root: Path, owner: str) -> DbtJobs:
    """Return the jobs for the dbt projects of a repository. Raises ValueError for a file that cannot be read."""
    root = root.resolve()
    found = DbtJobs()
    files = [root / PROJECT_FILE] if (root / PROJECT_FILE).is_file() else sorted(root.glob(f"*/{PROJECT_FILE}"))
    projects = [_Project(root, file.parent, found) for file in files]
    packages = {folder for project in projects for folder in project.local_packages()}
    for project in projects:
        if project.folder not in packages:
            project.add_job(owner)
    return found


class _Project:
    """One dbt project in a repository."""

    def __init__(self, root: Path, folder: Path, found: DbtJobs) -> None:
        self.folder = folder
        self._root = root
        self._files = found.files
        self._note = found.notes.append
        self._settings = _mapping(folder / PROJECT_FILE)

    def _shown(self, path: Path) -> str:
        return path.relative_to(self._root).as_posix()

    def local_packages(self) -> Iterator[Path]:
        """Yield the folders of the packages that are in the repository."""
        for file in ("packages.yml", "dependencies.yml"):
            for entry in _mapping(self.folder / file).get("packages") or ():
                path = (self.folder / str(_inner(entry).get("local", "."))).resolve()
                if path.is_relative_to(self._root) and path != self.folder:
                    yield path

    def add_job(self, owner: str) -> None:
        """Add the job, the list of the files that it leaves out, and notes."""
        name = re.sub(r"[^\w.-]+", "-", str(self._settings.get("name")), flags=re.ASCII)
        if not self._settings.get("name") or (job := f"jobs/{name}/job.yaml") in self._files:
            raise ValueError(f"{self._shown(self.folder / PROJECT_FILE)}: expected a `name` that no other project has")
        profiles, target = self._target(job)
        config = {"DIR": self._shown(self.folder), "PACKAGES": self._packages(str(target.get("type", "")), job)}
        if profiles.parent != self.folder:
            config["DBT_PROFILES_DIR"] = Path(os.path.relpath(profiles.parent, self.folder)).as_posix()
        texts = [*self._sources(), *map(str, target.values())]
        lines = [f"{key}: {json.dumps(value)}" for key, value in config.items()] + self._variables(texts, job)
        named = {*self._own_paths(job, texts, self._leave_out(profiles)), *self.local_packages(), profiles}
        sent = sorted(path for path in named if named.isdisjoint(path.parents))
        self._files[job] = JOB.format(
            name=json.dumps(name),
            owner=owner,
            files=json.dumps([*map(self._shown, sent)]),
            config="".join(f"    {line}\n" for line in lines),
        )
        if any(map(_INCREMENTAL.search, texts)):
            self._note(
                f"{name} has incremental models. One that only appends newer rows misses a day that is repaired later; "
                "let it replace the rows from DSTART to DEND, and write `needs_ticks: all`"
            )

    def _own_paths(self, job: str, texts: list[str], left_out: list[str]) -> list[Path]:
        """Return the project's folder. If other jobs share it, return dbt's parts and the data that its texts name."""
        parts = [part for part in parts_of(self._settings) if not part.startswith(("/", ".."))]
        if self.folder != self._root or any("{{" in part for part in parts):
            return [self.folder]
        named = {name for text in texts for name in _PATH_START.findall(text)}
        ignored = GitIgnoreSpec.from_lines([*left_out, "dbt_packages", "dbt_modules"])  # a clone lacks the packages
        data = [one.name for one in self.folder.iterdir() if one.name in named]
        parts += (name for name in data if not ignored.match_file(f"{name}/"))
        packer = Packer(self._root)
        return [self.folder / part for part in parts if packer.has_files(job, part)]

    def _target(self, job: str) -> tuple[Path, Mapping[str, Any]]:
        """Return the repository's file with the profile, and its default target. That of the home folder stays out."""
        wanted = str(self._settings.get("profile"))
        places = (self.folder, self._root)
        files = [
            file for pattern in (PROFILES, f"*/{PROFILES}") for one in places for file in sorted(one.glob(pattern))
        ]
        for file in (one for one in files if one.resolve().parent != (Path.home() / ".dbt").resolve()):
            if outputs := _inner((profile := _inner(_mapping(file).get(wanted))).get("outputs")):
                named = [word for word in re.findall(r"[\w-]+", str(profile.get("target"))) if word in outputs]
                self._note_on_target(file, target := _inner(outputs[(named or [*outputs])[-1]]))
                return file, target
        self._note(
            f"the repository has no profile {wanted!r}, and prime never copies ~/.dbt/{PROFILES}. Write it into "
            f"{self._shown(self.folder / PROFILES)}, with password: \"{{{{ env_var('DBT_ENV_SECRET_PASSWORD') }}}}\". "
            f'Then add DBT_ENV_SECRET_PASSWORD: "{{{{ .secret.WAREHOUSE }}}}" to the config in {job}, '
            "and run `prime secret set WAREHOUSE`"
        )
        return self.folder / PROFILES, {}

    def _note_on_target(self, file: Path, target: Mapping[str, Any]) -> None:
        if target.get("type") == "duckdb" and not re.match(r"/|~|\w+:|\{\{", str(target.get("path", ""))):
            self._note(
                f"DuckDB's tables are deleted after each run; to keep them, give {self._shown(file)} an absolute path"
            )
        targets = (one for each in _mapping(file).values() for one in _inner(_inner(each).get("outputs")).values())
        if plain := [key for one in targets for key, value in _inner(one).items() if _is_plain_secret(str(key), value)]:
            self._note(f"viewers of the job can read the {plain[0]} in {self._shown(file)}; use env_var() and a secret")

    def _packages(self, adapter: str, job: str) -> str:
        """Return dbt and its adapter, in the repository's versions if prime supports them."""
        files = (file for one in (self.folder, self._root) for name in _REQUIREMENTS for file in sorted(one.glob(name)))
        texts = [re.sub(r'"\r?\nversion = "', "==", re.sub("#.*", "", _text(file))) for file in files]  # of lock files
        if not re.fullmatch(r"\w+", adapter):
            known = "duckdb|postgres|snowflake|bigquery|redshift|databricks|spark|trino|athena|clickhouse|sqlserver"
            adapter = next(iter(re.findall(rf"\bdbt-({known})\b", " ".join(texts))), "")
            self._note(f"check that PACKAGES in {job} has the adapter of your warehouse, such as dbt-postgres")
        names = ["dbt-core", *([f"dbt-{adapter}"] if adapter else [])]
        texts.sort(key=lambda text: names[-1] not in text)
        own = {name: _version(name, " ".join(texts)) for name in names}
        if any(re.search(r"(==|~=|<=)(0|1\.[0-7])\b|<1\.[0-8](\.0)?(,|$)", version) for version in own.values()):
            self._note(f"the repository asks for a dbt before 1.8, which prime cannot run; {job} has a newer one")
            own = {}
        if not any(own.values()):
            own = {name: TESTED.get(name, "") for name in names} if names[-1] in TESTED else dict.fromkeys(names, "")
        if not re.search("==|<", own["dbt-core"]):  # else it gets dbt 2, or 1.12, which needs more than a package index
            own["dbt-core"] = ",".join(filter(None, (own["dbt-core"], "<2" if "1.12" in own["dbt-core"] else "<1.12")))
        return " ".join(map("".join, own.items()))

    def _sources(self) -> Iterator[str]:
        yield _text(self.folder / PROJECT_FILE)
        for kind in _SOURCES:
            for folder in self._settings.get(f"{kind}-paths") or [f"{kind}s"]:
                files = (self.folder / str(folder)).rglob("*")
                yield from (_text(file) for file in files if file.suffix in (".sql", ".yml", ".yaml"))

    def _variables(self, texts: list[str], job: str) -> list[str]:
        """Return the lines of the config for the variables that the project needs."""
        names = sorted({name for text in texts for name in _VARIABLE.findall(text)} - {*COMPUTED})
        secret = [*filter(_SECRET.search, names)]
        plain = [name for name in names if not _SECRET.search(name)]
        if plain:
            self._note(f"dbt needs the variables {listed(plain, len(plain))}; set them in {job}")
        if secret:
            self._note(f"dbt needs the secrets {listed(secret, len(secret))}; set each with `prime secret set NAME`")
        return [*(f'{name}: "{{{{ .secret.{name} }}}}"' for name in secret), *(f"# {name}: VALUE" for name in plain)]

    def _leave_out(self, profiles: Path) -> list[str]:
        """Keep artifacts, keys and the files of prime out of the job's files. Return the patterns for that."""
        folders = [self._settings.get("target-path") or "target", self._settings.get("log-path") or "logs"]
        folders += sorted(file.parent.name for file in self.folder.glob("*/pyvenv.cfg"))
        lines = [*(f"/{str(one).strip('/')}/" for one in folders), "*.duckdb", "*.duckdb.wal", ".user.yml", ".env*"]
        lines += ["/jobs/*/job.yaml", "/.github/", "/.vscode/", "*.whl"] if self.folder == self._root else []
        if private := [one.relative_to(self.folder).as_posix() for one in self._private(folders) if one != profiles]:
            lines += ("/" + re.sub(r"[*?\[\\]", r"\\\g<0>", path) for path in private)
            self._note(
                f"viewers can read a job's files, so {IGNORE_FILE} must list {listed(private)}; "
                "if dbt needs a key, use env_var() and a secret"
            )
        if os.path.lexists(file := self.folder / IGNORE_FILE):
            self._note(f"{self._shown(file)} stays as it is; it should leave out {' '.join(lines)}")
        else:
            self._files[self._shown(file)] = "".join(f"{line}\n" for line in lines)
        return lines

    def _private(self, left_out: list[Any]) -> Iterator[Path]:
        """Yield the files that seem to have credentials, outside dbt's sources and some other folders."""
        sources = (one for kind in _SOURCES for one in self._settings.get(f"{kind}-paths") or [f"{kind}s"])
        skipped = {self.folder / str(one) for one in (*sources, *left_out, "dbt_packages")}
        for above, folders, names in os.walk(self.folder):
            folders[:] = sorted(one for one in {*folders} - NEVER_SENT if Path(above, one) not in skipped)
            yield from filter(_has_credentials, (Path(above, name) for name in sorted({*names} - NEVER_SENT)))


def _has_credentials(file: Path) -> bool:
    if file.name == PROFILES or _PRIVATE.fullmatch(file.name):
        return file.suffix not in (".py", ".sql")
    return file.suffix in _KEY_FILES and os.access(file, os.R_OK) and "PRIVATE KEY-----" in _text(file)


def _is_plain_secret(key: str, value: object) -> bool:
    return bool(_SECRET.search(key) and value) and "{{" not in str(value)


def _version(package: str, text: str) -> str:
    """Return the first extras and versions that requirements have for a package, such as `>=1.8,<1.9`."""
    found = re.findall(rf"(?i)(?<![\w-]){package.replace('-', '[-_]')}((?:\[[\w,-]+\])?{_VERSIONS})", text)
    return "".join(next(filter(None, found), "").split())


def _text(file: Path) -> str:
    try:
        data = file.read_bytes() if file.is_file() else b""
    except OSError as error:
        raise ValueError(f"{file} cannot be read: {error.strerror}") from error
    return data.decode("utf-16" if data.startswith(b"\xff\xfe") else "utf-8-sig", errors="replace")


def _mapping(file: Path) -> Mapping[str, Any]:
    try:
        return _inner(yaml.safe_load(_text(file)))
    except yaml.YAMLError as error:  # its text can quote a password
        line = f":{mark.line + 1}" if (mark := getattr(error, "problem_mark", None)) else ""
        raise ValueError(f"{file}{line}: expected YAML; correct it, as `dbt parse` shows") from None


def _inner(value: object) -> Mapping[str, Any]:
    return value if isinstance(value, dict) else {}
