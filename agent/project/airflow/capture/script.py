"""The script of `prime capture`. It prints what a move to prime needs from the Airflow whose Python runs it.

It changes nothing. Its output has passwords, but not those of Airflow's own database, broker and keys.
It runs on Python 3.8, and needs only Airflow 2.10 to 3.3.
"""

from __future__ import annotations

import configparser
import hashlib
import json
import os
import re
import sys
import warnings
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime, timezone
from importlib import import_module
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote, urlsplit

FORMAT = 1
MARK = "prime-capture> "
CONNECT_S = 20
UTC = timezone.utc  # noqa: UP017  Python 3.8 lacks datetime.UTC
OF_THE_DATABASE = ("connections", "variables", "pools", "dags")
OWN_URLS = ("database.sql_alchemy_conn", "celery.broker_url", "celery.result_backend")
OWN_KEYS = (
    "core.fernet_key",
    "core.internal_api_secret_key",
    "webserver.secret_key",
    "api.secret_key",
    "api_auth.jwt_secret",
)
OWN_SECTIONS = re.compile(r"(database|api_auth|celery\w*)\..*|core\.sql_alchemy\w+")
SETTING = re.compile(r"AIRFLOW__(\w+?)__(\w+)")


class Unavailable(Exception):
    """A part cannot be read. The text has no value of Airflow's."""


class Settings:
    """Airflow's configuration, and the values in it that only its own services need."""

    def __init__(self, configuration: Any) -> None:
        self._conf = configuration.conf
        self._file = configuration.AIRFLOW_CONFIG
        urls = [url for url in map(self._own, OWN_URLS) if url]
        self._places = {place_of(url) for url in urls} - {None}
        keys = {part for text in map(self._own, OWN_KEYS) for part in (text, *text.split(","))}
        self._passwords = (keys | {password_of(url) for url in urls}) - {""}

    def get(self, name: str) -> str:
        """Return a setting such as `core.executor`; "" if it has no value."""
        section, _, key = name.rpartition(".")
        return str(self._conf.get(section, key, fallback="") or "")

    def _own(self, name: str) -> str:
        try:
            return self.get(name)
        except Exception:  # its command fails here, so the environment has no copy of its value either
            return ""

    def sqlite_folder(self) -> str:
        """Return the folder of Airflow's database; "" unless that is a file of SQLite."""
        found = re.fullmatch(r"sqlite:///(/.*)/[^/]*", self._own("database.sql_alchemy_conn").partition("?")[0])
        return found[1] if found else ""

    def is_own(self, name: str, value: str) -> bool:
        """Return whether a value is the address of Airflow's database or broker, or one of their passwords or keys."""
        if self.is_own_place(place_of(value)):
            return True
        is_distinct = len(value) >= 16 or re.search(r"(?i)pass|pwd|secret|key", name) is not None
        return is_distinct and value in self._passwords

    def is_own_place(self, place: tuple[str, str] | None) -> bool:
        """Return whether a host and the name of a database are those of Airflow's database or broker."""
        return place in self._places

    def changed(self, unread: dict[str, str]) -> dict[str, str]:
        """Return the settings that differ from their defaults, and the executor."""
        with suppress(Exception):  # without the defaults of providers, their settings only count as changed
            import_module("airflow.providers_manager").ProvidersManager().initialize_providers_configuration()
        found = {"core.executor": self.get("core.executor")}
        for name in sorted(set(self._written())):
            if name in OWN_KEYS or OWN_SECTIONS.fullmatch(name):
                continue
            section, _, key = name.rpartition(".")
            try:
                value = self.get(name)
                default = self._conf.get_default_value(section, key)
            except Exception as error:
                unread[f"the setting {name}"] = type(error).__name__
                continue
            if value != str(default or "") and not self.is_own(name, value):
                found[name] = value
        return found

    def _written(self) -> Iterator[str]:
        """Yield the names of the settings in airflow.cfg and in the environment."""
        parser = configparser.ConfigParser(interpolation=None, strict=False)
        parser.read(self._file, encoding="utf-8")
        pairs = [(section, key) for section in parser.sections() for key in parser.options(section)]
        pairs += [(one[1].lower(), one[2].lower()) for one in map(SETTING.fullmatch, os.environ) if one]
        for section, key in pairs:
            resolved = re.sub(r"_(cmd|secret)$", "", key)
            is_indirect = (section, resolved) in self._conf.sensitive_config_values
            yield f"{section}.{resolved if is_indirect else key}"


def place_of(url: str) -> tuple[str, str] | None:
    """Return the host and the database in a URL; None for any other text."""
    try:
        parts = urlsplit(url)
        host = parts.hostname or ""
    except ValueError:
        return None
    if "://" not in url or parts.scheme.startswith("http"):
        return None
    database = parts.path.strip("/")
    return (host, database) if host or database else None


def password_of(url: str) -> str:
    """Return the password in a URL; "" if it has none."""
    found = re.match(r"[^/]*//[^:/]*:(.*)@", url)
    return unquote(found[1]) if found else ""


class Database:
    """Airflow's database, for reading. Raises Unavailable, or an error of its driver."""

    def __init__(self, settings: Settings, major: int, unread: dict[str, str]) -> None:
        self._sql = import_module("sqlalchemy")
        self._settings = settings
        self._major = major
        self._unread = unread
        self._engine = self._new_engine()
        self._engine.connect().close()

    def _new_engine(self) -> Any:
        text = self._settings.get("database.sql_alchemy_conn")
        if text.startswith("airflow-db-not-allowed"):
            raise Unavailable("this process has no access to Airflow's database")
        url = self._sql.engine.make_url(text)
        if url.get_backend_name() == "sqlite":
            file = Path(url.database or "")
            if not file.is_file():
                raise Unavailable("this process has no access to Airflow's database")
            address = f"file:{quote(str(file))}?mode=ro"
            connect = import_module("sqlite3").connect
            return self._sql.create_engine("sqlite://", creator=lambda: connect(address, uri=True, timeout=CONNECT_S))
        arguments = {"connect_timeout": CONNECT_S}
        module, _, name = self._settings.get("database.sql_alchemy_connect_args").rpartition(".")
        if module:
            arguments.update(getattr(import_module(module), name))
        return self._sql.create_engine(url, connect_args=arguments)

    def _table(self, name: str, columns: str, times: str = "") -> Any:
        sql = self._sql
        own = [sql.column(one) for one in columns.split()] + [sql.column(one, sql.DateTime) for one in times.split()]
        return sql.table(name, *own, schema=self._settings.get("database.sql_alchemy_schema") or None)

    def _rows(self, query: Any) -> list[Any]:
        with self._engine.connect() as connection:
            if self._engine.dialect.name == "mysql":
                connection.execute(self._sql.text("SET time_zone = '+00:00'"))  # for this session, as Airflow does
            return list(connection.execute(query).mappings())

    def _plain(self, text: str | None, is_encrypted: object) -> str:
        if not (text and is_encrypted):
            return text or ""
        fernet = import_module("cryptography.fernet")
        try:
            keys = [fernet.Fernet(key.encode()) for key in self._settings.get("core.fernet_key").split(",")]
            return str(fernet.MultiFernet(keys).decrypt(text.encode()).decode())
        except (ValueError, fernet.InvalidToken):
            raise Unavailable("decryption with this process's Fernet key failed") from None

    def connections(self) -> dict[str, dict[str, Any]]:
        """Return the Connections by id."""
        names = "conn_id conn_type host login schema port password extra is_encrypted is_extra_encrypted"
        found = {}
        for row in self._rows(self._table("connection", names).select()):
            fields = {name: row[name] for name in ("conn_type", "host", "login", "schema", "port")}
            try:
                fields["password"] = self._plain(row["password"], row["is_encrypted"])
                fields["extra"] = self._plain(row["extra"], row["is_extra_encrypted"])
            except Unavailable as error:
                self._unread[f"the Connection {row['conn_id']}"] = str(error)
                continue
            found[row["conn_id"]] = {name: value for name, value in fields.items() if value not in (None, "")}
        return found

    def variables(self) -> dict[str, str]:
        """Return the Variables by key."""
        found = {}
        for row in self._rows(self._table("variable", "key val is_encrypted").select()):
            try:
                found[row["key"]] = self._plain(row["val"], row["is_encrypted"])
            except Unavailable as error:
                self._unread[f"the Variable {row['key']}"] = str(error)
        return found

    def pools(self) -> dict[str, int]:
        """Return the slots of each pool."""
        return {row["pool"]: row["slots"] for row in self._rows(self._table("slot_pool", "pool slots").select())}

    def dags(self) -> dict[str, dict[str, Any]]:
        """Return the DAGs whose files still exist, by id."""
        flags = "is_active is_subdag" if self._major == 2 else "is_stale"
        successes = self._last_successes()
        unfinished = self._unfinished()
        found = {}
        for row in self._rows(self._table("dag", f"dag_id fileloc is_paused {flags}").select()):
            is_present = row["is_active"] if self._major == 2 else not row["is_stale"]
            if is_present and not row.get("is_subdag"):
                found[row["dag_id"]] = {
                    "file": row["fileloc"] or "",
                    "paused": bool(row["is_paused"]),
                    "unfinished": unfinished.get(row["dag_id"], 0),
                    "last_success": successes.get(row["dag_id"]),
                }
        return found

    def _last_successes(self) -> dict[str, dict[str, str]]:
        sql = self._sql
        date = "execution_date" if self._major == 2 else "logical_date"
        times = "data_interval_end" if self._major == 2 else "data_interval_end run_after"
        runs = self._table("dag_run", "dag_id state run_type", f"{date} {times}")
        counts = sql.and_(runs.c.state == "success", runs.c.run_type == "scheduled")
        newest = sql.func.max(runs.c[date]).label("newest")
        latest = sql.select(runs.c.dag_id, newest).where(counts).group_by(runs.c.dag_id).subquery()
        is_latest = sql.and_(runs.c.dag_id == latest.c.dag_id, runs.c[date] == latest.c.newest)
        rows = self._rows(sql.select(runs).join(latest, is_latest).where(counts))
        return {row["dag_id"]: {name: stamp(row[name]) for name in times.split() if row[name]} for row in rows}

    def _unfinished(self) -> dict[str, int]:
        sql = self._sql
        runs = self._table("dag_run", "dag_id state run_type")
        counts = sql.and_(runs.c.state.in_(["queued", "running"]), runs.c.run_type == "scheduled")
        query = sql.select(runs.c.dag_id, sql.func.count().label("number")).where(counts).group_by(runs.c.dag_id)
        return {row["dag_id"]: row["number"] for row in self._rows(query)}


def stamp(at: datetime) -> str:
    """Return a time in RFC 3339. SQLite and MySQL return UTC without a zone."""
    return (at.astimezone(UTC) if at.tzinfo else at).strftime("%Y-%m-%dT%H:%M:%SZ")


def packages() -> list[str]:
    """Return the installed packages as `pip freeze` writes them."""
    found: dict[str, str] = {}
    for package in import_module("importlib.metadata").distributions():
        name = package.metadata["Name"]
        if name:  # the first one on the path is imported
            found.setdefault(re.sub(r"[-_.]+", "-", name).lower(), requirement(name, package))
    return [found[name] for name in sorted(found)]


def requirement(name: str, package: Any) -> str:
    """Return the line for a package. If the package is not from an index, the line has its URL."""
    origin = json.loads(package.read_text("direct_url.json") or "{}")
    is_of_conda = (package.read_text("INSTALLER") or "").strip() == "conda"  # its URL is a folder of the build
    if "url" not in origin or is_of_conda or name.replace("_", "-").startswith("apache-airflow"):
        return f"{name}=={package.version}"
    url = origin["url"]
    if "vcs_info" in origin:
        url = f"{origin['vcs_info']['vcs']}+{url}@{origin['vcs_info']['commit_id']}"
    if "subdirectory" in origin:
        url += f"#subdirectory={origin['subdirectory']}"
    return f"{name} @ {url}"


def reason(error: Exception) -> str:
    """Return why a part is missing. The message of a driver can quote a password."""
    return str(error) if isinstance(error, Unavailable) else f"reading failed with {type(error).__name__}"


def leave_out_own(content: dict[str, Any], settings: Settings) -> list[str]:
    """Remove the copies of Airflow's own addresses and keys, and return the names that their secrets would have."""
    names = []
    for part, prefix in (("environment", ""), ("variables", "AIRFLOW_VAR_"), ("connections", "AIRFLOW_CONN_")):
        for key, value in list(content.get(part, {}).items()):
            fields = value if part == "connections" else fields_in(value)
            place = (str(fields.get("host") or "").lower(), str(fields.get("schema") or ""))
            if settings.is_own_place(place) or (isinstance(value, str) and settings.is_own(key, value)):
                del content[part][key]
                names.append(prefix + re.sub(r"\W", "_", key.upper(), flags=re.ASCII) if prefix else key)
    return sorted(set(names))


def fields_in(text: str) -> dict[str, Any]:
    """Return the object in a text of JSON; an empty one for any other text."""
    try:
        found = json.loads(text)
    except (ValueError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def paths(content: dict[str, Any], exists: Callable[[str], bool]) -> dict[str, str]:
    """Return the paths that exist here, each with the variable, setting or Connection that names it."""
    named = [*content["environment"].items(), *content.get("settings", {}).items()]
    for conn_id, fields in content.get("connections", {}).items():
        named += [(f"{conn_id}.{key}", value) for key, value in fields_in(fields.get("extra", "")).items()]
    return {path: name for name, path in named if isinstance(path, str) and path.startswith("/") and exists(path)}


def gather() -> dict[str, Any]:
    """Return the content of a capture."""
    environment = {name: value for name, value in os.environ.items() if not re.match("_AIRFLOW|AIRFLOW__", name)}
    os.environ["_AIRFLOW__AS_LIBRARY"] = "1"  # Airflow then creates no folders for logs, and loads no plugins
    try:
        version = import_module("airflow").__version__
    except (ImportError, AttributeError):
        sys.exit(f"error: {sys.executable} cannot import Airflow; pipe this script into the Python that runs it")
    configuration = import_module("airflow.configuration")
    warnings.simplefilter("ignore")  # it asks for the settings of both major versions
    sys.path.append(str(Path(configuration.AIRFLOW_HOME, "config")))  # for the modules that settings name
    settings = Settings(configuration)
    unread: dict[str, str] = {}
    content = {
        "captured_at": stamp(datetime.now(UTC)),
        "airflow": version,
        "python": f"{sys.version_info.major}.{sys.version_info.minor}",
        "home": str(Path(configuration.AIRFLOW_HOME).absolute()),
        "dags_folder": str(Path(settings.get("core.dags_folder")).expanduser().absolute()),
        "plugins_folder": str(Path(settings.get("core.plugins_folder")).expanduser().absolute()),
        "sqlite_folder": settings.sqlite_folder(),
        "environment": environment,
    }
    readers: dict[str, Callable[[], object]] = {"packages": packages, "settings": lambda: settings.changed(unread)}
    try:
        database = Database(settings, int(version.partition(".")[0]), unread)
        readers.update({part: getattr(database, part) for part in OF_THE_DATABASE})
    except Exception as error:
        cause = str(error) if isinstance(error, Unavailable) else f"connecting failed with {type(error).__name__}"
        unread.update(dict.fromkeys(OF_THE_DATABASE, cause))
    for part, read in readers.items():
        try:
            content[part] = read()
        except Exception as error:
            unread[part] = reason(error)
    content["left_out"] = leave_out_own(content, settings)
    content["files"] = paths(content, os.path.isfile)
    content["folders"] = paths(content, os.path.isdir)
    return {**content, "unread": unread}


def framed(content: dict[str, Any]) -> str:
    """Return the text of a capture."""
    text = json.dumps(content, indent=1, sort_keys=True)
    lines = [f"format {FORMAT}", *text.split("\n"), f"end {hashlib.sha256(text.encode()).hexdigest()}"]
    return "".join(f"{MARK}{line}\n" for line in lines)


def main() -> None:
    """Print the capture to stdout, and a summary to stderr."""
    sys.dont_write_bytecode = True
    sys.path[:] = [path for path in sys.path if path]  # the current folder can have a folder `airflow`
    with os.fdopen(os.dup(1), "w") as output:
        os.dup2(2, 1)  # Airflow logs to stdout
        content = gather()
        output.write(framed(content))
    counts = "".join(f", {part}: {len(content[part])}" for part in OF_THE_DATABASE if part in content)
    sys.stderr.write(f"captured Airflow {content['airflow']}{counts}\n")
    for part, cause in content["unread"].items():
        sys.stderr.write(f"warning: could not read {part}: {cause}\n")


if __name__ == "__main__":
    main()
