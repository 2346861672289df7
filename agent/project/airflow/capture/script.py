"""The script of `prime capture`. It prints what a move to prime needs from the Airflow whose Python runs it.

It changes nothing. Its output has passwords, but not those of Airflow's own database, broker and keys.
It runs on Python 3.8, and needs only Airflow 2.10 to 3.4.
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

FORMAT = 2
MARK = "prime-capture> "
CONNECT_S = 20
UTC = timezone.utc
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
SCHEDULES = re.compile(r"dag_schedule_asset\w*_reference")
SOURCE = ("source_dag_id", "source_run_id", "source_task_id", "source_map_index")
ON_ASSETS = ("asset_triggered", "dataset_triggered")  # the types of runs
ALIAS = "AssetAlias:"  # before the name of an alias, in place of a URI
HISTORY_MAX = 100  # events of one asset or alias, which is what prime keeps
HISTORY_BYTES_MAX = 240 * 1024  # likewise
HISTORIES_BYTES_MAX = 32 * 2**20  # of all; the assets that tasks have as inlets go first
QUEUED_MAX = 1000  # events for one DAG, which is how many runs can wait for it in prime
PENDING_MAX = 20_000  # events in the pending partitions of one DAG
RESULTS_MAX = 10_000  # finished runs of one DAG, the newest
ALL_RESULTS_MAX = 1_000_000  # of all DAGs
UNSCHEDULED_MAX = 10  # manual and asset-triggered successes of one DAG, the newest
OF_TICKS = ("scheduled", "backfill")  # the types of runs
OWN_STATE_STORE = "airflow.state.metastore.MetastoreBackend"

# Every table of Airflow's database is in one of the following groups. Airflow 2 has `dataset` in place of `asset`.
CAPTURED = """
    connection variable slot_pool dag dag_run asset asset_state_store asset_event asset_alias asset_alias_asset_event
    asset_dag_run_queue dagrun_asset_event asset_partition_dag_run partitioned_asset_key_log
"""
REPORTED = "backfill backfill_dag_run deadline team dag_bundle_team xcom xcom_v1 xcom_v2"  # see `LeftBehind`
IRRELEVANT = {
    "prime reads it from the DAG files": """
        asset_active asset_alias_asset asset_watcher dag_bundle dag_code dag_owner_attributes dag_pickle
        dag_priority_parsing_request dag_schedule_asset_alias_reference dag_schedule_asset_name_reference
        dag_schedule_asset_reference dag_schedule_asset_uri_reference dag_tag dag_version dag_warning deadline_alert
        import_error serialized_dag task_inlet_asset_reference task_outlet_asset_reference
    """,
    "it is part of a run, and matters only until that run finishes": """
        callback callback_request dynamic_region hitl_detail legacy_task_data_owner task_instance task_map
        task_reschedule task_state_store trigger
    """,
    "only people read it": """
        dag_favorite dag_run_note hitl_detail_history log rendered_task_instance_fields rtif_v1 rtif_v2 sla_miss
        task_fail task_instance_history task_instance_note
    """,
    "it serves Airflow's own services and logins": """
        ab_group ab_group_role ab_permission ab_permission_view ab_permission_view_role ab_register_user ab_role ab_user
        ab_user_group ab_user_role ab_view_menu alembic_version alembic_version_fab celery_taskmeta celery_tasksetmeta
        connection_test_request job job_team log_template revoked_token session sqlite_sequence
    """,
}
ARCHIVES = ("_airflow_deleted__", "_airflow_moved__", "_xcom_archive")  # left by `db clean` and `db migrate`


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
        self.sql = import_module("sqlalchemy")
        self._settings = settings
        self.major = major
        self._unread = unread
        self._schema = settings.get("database.sql_alchemy_schema") or None
        self._engine = self._new_engine()
        self._engine.connect().close()

    def _new_engine(self) -> Any:
        text = self._settings.get("database.sql_alchemy_conn")
        if text.startswith("airflow-db-not-allowed"):
            raise Unavailable("this process has no access to Airflow's database")
        url = self.sql.engine.make_url(text)
        if url.get_backend_name() == "sqlite":
            file = Path(url.database or "")
            if not file.is_file():
                raise Unavailable("this process has no access to Airflow's database")
            address = f"file:{quote(str(file))}?mode=ro"
            connect = import_module("sqlite3").connect
            return self.sql.create_engine("sqlite://", creator=lambda: connect(address, uri=True, timeout=CONNECT_S))
        arguments = {"connect_timeout": CONNECT_S}
        module, _, name = self._settings.get("database.sql_alchemy_connect_args").rpartition(".")
        if module:
            arguments.update(getattr(import_module(module), name))
        return self.sql.create_engine(url, connect_args=arguments)

    def table_names(self) -> list[str]:
        """Return the names of all tables."""
        return sorted(self.sql.inspect(self._engine).get_table_names(self._schema))

    def column_names(self, table: str) -> set[str]:
        """Return the names of a table's columns."""
        return {one["name"] for one in self.sql.inspect(self._engine).get_columns(table, self._schema)}

    def table(self, name: str, columns: str, times: str = "") -> Any:
        """Return a table for queries of some columns. times: further ones, which hold times."""
        sql = self.sql
        own = [sql.column(one) for one in columns.split()] + [sql.column(one, sql.DateTime) for one in times.split()]
        return sql.table(name, *own, schema=self._schema)

    def rows(self, query: Any) -> list[Any]:
        """Return the result of a query."""
        with self._engine.connect() as connection:
            if self._engine.dialect.name == "mysql":
                connection.execute(self.sql.text("SET time_zone = '+00:00'"))  # for this session, as Airflow does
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
        for row in self.rows(self.table("connection", names).select()):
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
        for row in self.rows(self.table("variable", "key val is_encrypted").select()):
            try:
                found[row["key"]] = self._plain(row["val"], row["is_encrypted"])
            except Unavailable as error:
                self._unread[f"the Variable {row['key']}"] = str(error)
        return found

    def pools(self) -> dict[str, int]:
        """Return the slots of each pool."""
        return {row["pool"]: row["slots"] for row in self.rows(self.table("slot_pool", "pool slots").select())}

    def dags(self) -> dict[str, dict[str, Any]]:
        """Return the DAGs whose files still exist, by id."""
        flags = "is_active is_subdag" if self.major == 2 else "is_stale"
        continuous = self.continuous()
        limit = self.results_limit()
        unfinished = self._unfinished()
        found = {}
        for row in self.rows(self.table("dag", f"dag_id fileloc is_paused {flags}", "next_dagrun").select()):
            is_present = row["is_active"] if self.major == 2 else not row["is_stale"]
            if is_present and not row.get("is_subdag"):
                found[row["dag_id"]] = {
                    "file": row["fileloc"] or "",
                    "paused": bool(row["is_paused"]),
                    "unfinished": unfinished.get(row["dag_id"], 0),
                    "results": self._results(row["dag_id"], limit, is_continuous=row["dag_id"] in continuous),
                    "unscheduled": self._unscheduled(row["dag_id"], row["next_dagrun"]),
                }
        return found

    def result_counts(self) -> dict[str, int]:
        """Return how many finished scheduled runs and backfill runs each DAG has."""
        sql = self.sql
        runs = self.table("dag_run", "dag_id state run_type")
        query = sql.select(runs.c.dag_id, sql.func.count().label("number")).group_by(runs.c.dag_id)
        return {row["dag_id"]: row["number"] for row in self.rows(query.where(is_result(sql, runs)))}

    def results_limit(self) -> int:
        """Return how many results of each DAG fit into a capture."""
        counts = self.result_counts().values()
        limit = RESULTS_MAX
        while limit > 1 and sum(min(count, limit) for count in counts) > ALL_RESULTS_MAX:
            limit //= 2
        return limit

    def _results(self, dag_id: str, limit: int, *, is_continuous: bool) -> list[str]:
        """Return the newest results of a DAG as lines, oldest first. A continuous one needs only its last success."""
        due = "data_interval_end" if self.major == 2 else "run_after"  # a partitioned run has no logical date
        runs = self.table("dag_run", "id dag_id state run_type", f"{due} start_date end_date")
        query = runs.select().where(runs.c.dag_id == dag_id, is_result(self.sql, runs), runs.c[due].isnot(None))
        if is_continuous:
            query = query.where(runs.c.state == "success")
        query = query.order_by(runs.c[due].desc(), runs.c.id.desc()).limit(1 if is_continuous else limit)
        text_of = exact_stamp if is_continuous else stamp  # the next interval begins at that very time
        found = []
        for row in reversed(self.rows(query)):
            started = row["start_date"] or row[due]  # a run that was only marked can lack its times
            times = text_of(row[due]), exact_stamp(started), exact_stamp(row["end_date"] or started)
            found.append(" ".join((row["state"], *times)))
        return found

    def _unscheduled(self, dag_id: str, next_date: datetime | None) -> list[dict[str, Any]]:
        """Return the manual and asset-triggered successes that can precede a DAG's next runs, newest first.

        A run's `prev_*_success` come from the success with the latest logical date before its own. The next scheduled
        run's date, `next_date`, is the start of its interval, so it can be earlier than all the newest successes.
        """
        logical, due = ("execution_date", "execution_date") if self.major == 2 else ("logical_date", "run_after")
        times = {"logical_date": logical, "run_after": due}
        times.update({name: name for name in ("data_interval_start", "data_interval_end", "start_date", "end_date")})
        runs = self.table("dag_run", "dag_id run_id run_type state", " ".join(sorted(set(times.values()))))
        date = runs.c[logical]
        query = runs.select().where(runs.c.dag_id == dag_id, runs.c.state == "success", date.isnot(None))
        query = query.where(runs.c.run_type.notin_(OF_TICKS)).order_by(date.desc())
        rows = self.rows(query.limit(UNSCHEDULED_MAX))
        if rows and next_date is not None and rows[-1][logical] >= next_date:
            rows += self.rows(query.where(date < next_date).limit(1))
        found = []
        for row in rows:
            stamps = {name: row[column] and exact_stamp(row[column]) for name, column in times.items()}
            found.append({"run_id": row["run_id"], "run_type": row["run_type"], **stamps})
        return found

    def continuous(self) -> set[str]:
        """Return the DAGs with the schedule `@continuous`."""
        schedule = "schedule_interval" if self.major == 2 else "timetable_summary"
        rows = self.rows(self.table("dag", f"dag_id {schedule}").select())
        return {row["dag_id"] for row in rows if row[schedule] in ("@continuous", '"@continuous"')}

    def _unfinished(self) -> dict[str, int]:
        sql = self.sql
        runs = self.table("dag_run", "dag_id state run_type")
        is_due = sql.and_(runs.c.state == "queued", runs.c.run_type == "scheduled")
        counts = sql.or_(runs.c.state == "running", is_due)
        query = sql.select(runs.c.dag_id, sql.func.count().label("number")).where(counts).group_by(runs.c.dag_id)
        return {row["dag_id"]: row["number"] for row in self.rows(query)}


class Assets:
    """What Airflow knows about its assets. notes: gets what cannot be carried over. Raises the driver's errors."""

    def __init__(self, database: Database, notes: list[dict[str, str]]) -> None:
        self._database = database
        self._sql = database.sql
        self._notes = notes
        self._names = {name.replace("dataset", "asset"): name for name in database.table_names()}
        self._assets = self._table("asset", "id uri name extra")
        self._aliases = self._table("asset_alias", "id name")
        self._through = self._table("asset_alias_asset_event", "alias_id event_id")
        self._consumed = self._table("dagrun_asset_event", "dag_run_id event_id")
        self._events = self._table("asset_event", f"id asset_id extra partition_key {' '.join(SOURCE)}", "timestamp")
        times = "start_date data_interval_start data_interval_end created_at execution_date"
        self._runs = self._table("dag_run", "id dag_id run_id run_type state clear_number", times)
        refs = "dag_schedule_asset_name_reference", "dag_schedule_asset_uri_reference"
        self._with_refs = {row["dag_id"] for name in refs for row in self._rows(name, "dag_id")}  # use `Asset.ref`

    def _table(self, name: str, columns: str, times: str = "") -> Any:
        """Return a table with Airflow 3's names. The columns that this version lacks are null."""
        present = {one.replace("dataset", "asset"): one for one in self._database.column_names(self._names[name])}
        own = (" ".join(present[one] for one in some.split() if one in present) for some in (columns, times))
        table = self._database.table(self._names[name], *own)
        found = {
            one: table.c[present[one]] if one in present else self._sql.null() for one in f"{columns} {times}".split()
        }
        return self._sql.select(*(column.label(one) for one, column in found.items())).select_from(table).subquery()

    def _rows(self, name: str, columns: str, times: str = "") -> list[Any]:
        """Return all rows of a table; none if this version lacks it."""
        return self._database.rows(self._table(name, columns, times).select()) if name in self._names else []

    def content(self) -> dict[str, Any]:
        """Return the part `assets` of a capture."""
        assets = {row["id"]: row for row in self._database.rows(self._assets.select())}
        states: dict[str, dict[str, Any]] = {}
        for row in self._rows("asset_state_store", "asset_id key value"):
            states.setdefault(assets[row["asset_id"]]["name"], {})[row["key"]] = json.loads(row["value"])
        return {"states": states, "histories": self._histories(assets), "consumers": self._consumers(assets)}

    def _newest(self, condition: Any, limit: int) -> list[dict[str, Any]]:
        """Return the newest events that meet a condition, oldest first."""
        sql, events, assets, runs = self._sql, self._events, self._assets, self._runs
        is_source = sql.and_(runs.c.dag_id == events.c.source_dag_id, runs.c.run_id == events.c.source_run_id)
        more = assets.c.uri, assets.c.name, assets.c.extra.label("asset_extra")
        query = sql.select(events, *more, runs.c.data_interval_start, runs.c.data_interval_end)
        query = query.select_from(events.join(assets, assets.c.id == events.c.asset_id).outerjoin(runs, is_source))
        query = query.where(condition).order_by(events.c.timestamp.desc(), events.c.id.desc()).limit(limit)
        rows = self._database.rows(query)[::-1]
        aliases = self._aliases_of(sql.and_(condition, events.c.timestamp >= rows[0]["timestamp"])) if rows else {}
        return [event_of(row, aliases.get(row["id"], [])) for row in rows]

    def _aliases_of(self, condition: Any) -> dict[int, list[str]]:
        events, through, aliases = self._events, self._through, self._aliases
        joined = events.join(through, through.c.event_id == events.c.id).join(
            aliases, aliases.c.id == through.c.alias_id
        )
        found: dict[int, list[str]] = {}
        for row in self._database.rows(
            self._sql.select(events.c.id, aliases.c.name).select_from(joined).where(condition)
        ):
            found.setdefault(row["id"], []).append(row["name"])
        return found

    def _histories(self, assets: dict[int, Any]) -> dict[str, Any]:
        """Return the newest events of each alias, and of each asset that a DAG file names."""
        events = self._events
        conditions: dict[str, list[Any]] = {}
        for table in ("task_inlet_asset_reference", "task_outlet_asset_reference", "dag_schedule_asset_reference"):
            for asset_id in sorted({row["asset_id"] for row in self._rows(table, "asset_id")}):
                conditions.setdefault(assets[asset_id]["uri"], []).append(events.c.asset_id == asset_id)
        for row in self._database.rows(self._aliases.select()):
            through = self._through.alias()
            own = self._sql.select(through.c.event_id).where(through.c.alias_id == row["id"])
            conditions[ALIAS + row["name"]] = [events.c.id.in_(own)]
        found = {}
        room = HISTORIES_BYTES_MAX
        for name, some in conditions.items():
            if newest := self._newest(self._sql.or_(*some), HISTORY_MAX + 1):
                found[name] = history_of(newest, min(room, HISTORY_BYTES_MAX))
                room -= len(json.dumps(found[name]))
        return found

    def _consumers(self, assets: dict[int, Any]) -> dict[str, Any]:
        """Return the events that Airflow has accepted for each DAG, but has not begun to run."""
        uris = {row["name"]: row["uri"] for row in assets.values()}
        found = {}
        for row in self._rows("dag", "dag_id is_paused asset_expression timetable_partitioned"):
            if not (expression := decoded(row["asset_expression"])):
                continue
            dag_id = row["dag_id"]
            is_partitioned = bool(row["timetable_partitioned"])
            queued = [] if is_partitioned else self._queued(dag_id)
            partitions = self._partitions(dag_id) if is_partitioned else {}
            condition = condition_of(expression, uris)
            if queued or partitions:
                found[dag_id] = {"condition": condition, "queued": queued, "partitions": partitions}
            if row["is_paused"]:
                accepted = [*queued, *(event for one in partitions.values() for event in one["events"])]
                self._note_ignored(dag_id, condition, {one["id"] for one in accepted}, is_partitioned=is_partitioned)
        return found

    def _waiting_runs(self, dag_id: str) -> Any:
        """Return a query for the IDs of a DAG's runs that have only their events."""
        runs = self._runs.alias()
        return self._sql.select(runs.c.id).where(runs.c.dag_id == dag_id, only_has_events(self._sql, runs))

    def _is_new(self, dag_id: str) -> Any:
        """Return the condition for events after those that a DAG has run for, or else after its schedule began."""
        sql, events, consumed, runs = self._sql, self._events, self._consumed, self._runs
        joined = events.join(consumed, consumed.c.event_id == events.c.id).join(
            runs, runs.c.id == consumed.c.dag_run_id
        )
        query = sql.select(sql.func.max(events.c.timestamp).label("at")).select_from(joined)
        last_consumed = self._database.rows(query.where(runs.c.dag_id == dag_id))[0]["at"]
        since = max(filter(None, (last_consumed, self._last_unrecorded(dag_id))), default=None)
        if since is None:
            schedules = [self._table(name, "dag_id", "created_at") for name in self._names if SCHEDULES.fullmatch(name)]
            rows = (row for one in schedules for row in self._database.rows(one.select().where(one.c.dag_id == dag_id)))
            since = min((row["created_at"] for row in rows), default=None)
        return sql.true() if since is None else events.c.timestamp > since

    def _last_unrecorded(self, dag_id: str) -> datetime | None:
        """Return when assets last triggered a run that lacks a record of some events. Airflow keeps none for refs."""
        sql, runs = self._sql, self._runs
        created = runs.c.execution_date if self._database.major == 2 else runs.c.created_at
        has_begun = sql.and_(runs.c.run_type.in_(ON_ASSETS), runs.c.start_date.isnot(None))
        query = sql.select(sql.func.max(created).label("at")).where(runs.c.dag_id == dag_id, has_begun)
        if dag_id not in self._with_refs:
            query = query.where(~sql.exists().where(self._consumed.c.dag_run_id == runs.c.id))
        at: datetime | None = self._database.rows(query)[0]["at"]
        return at

    def _queued(self, dag_id: str) -> list[dict[str, Any]]:
        """Return the events in a DAG's queue and waiting runs. Before Airflow 3.4, the queue lists only assets."""
        sql, events, consumed = self._sql, self._events, self._consumed.alias()
        queue = self._table("asset_dag_run_queue", "target_dag_id asset_id asset_event_id")
        entries = self._database.rows(queue.select().where(queue.c.target_dag_id == dag_id))
        if any(row["asset_event_id"] is not None for row in entries):
            is_queued = events.c.id.in_(sql.select(queue.c.asset_event_id).where(queue.c.target_dag_id == dag_id))
        else:
            has_asset = events.c.asset_id.in_([row["asset_id"] for row in entries])
            is_queued = sql.and_(has_asset, self._is_new(dag_id), events.c.partition_key.is_(None))
        of_runs = sql.select(consumed.c.event_id).where(consumed.c.dag_run_id.in_(self._waiting_runs(dag_id)))
        found = self._newest(sql.or_(is_queued, events.c.id.in_(of_runs)), QUEUED_MAX + 1)
        if len(found) > QUEUED_MAX:
            self._note(dag_id, f"its more than {QUEUED_MAX:,} queued events; let Airflow run them first")
            return []
        queued_assets = self._assets.select().where(self._assets.c.id.in_([row["asset_id"] for row in entries]))
        for uri in sorted({row["uri"] for row in self._database.rows(queued_assets)} - {one["uri"] for one in found}):
            self._note(dag_id, f"its queued update of {uri}, whose event was deleted; update that asset again")
        return found

    def _partitions(self, dag_id: str) -> dict[str, Any]:
        """Return the events of each partition whose run has not begun."""
        sql = self._sql
        sets = self._table(
            "asset_partition_dag_run", "id target_dag_id created_dag_run_id partition_key", "partition_date"
        )
        log = self._table("partitioned_asset_key_log", "asset_partition_dag_run_id asset_event_id")
        is_open = sql.or_(
            sets.c.created_dag_run_id.is_(None), sets.c.created_dag_run_id.in_(self._waiting_runs(dag_id))
        )
        joined = sets.join(log, log.c.asset_partition_dag_run_id == sets.c.id)
        query = sql.select(log.c.asset_event_id).select_from(joined).where(sets.c.target_dag_id == dag_id, is_open)
        rows = self._database.rows(
            query.add_columns(sets.c.partition_key, sets.c.partition_date).limit(PENDING_MAX + 1)
        )
        if len(rows) > PENDING_MAX:
            self._note(dag_id, f"its pending partitions, which have more than {PENDING_MAX:,} events")
            return {}
        events = {one["id"]: one for one in self._newest(self._events.c.id.in_(query), PENDING_MAX)}
        found: dict[str, Any] = {}
        for row in sorted(rows, key=lambda row: row["asset_event_id"]):
            key = row["partition_key"]
            if row["asset_event_id"] not in events:
                self._note(dag_id, f"a deleted event of its pending partition {key}; rerun that partition's producers")
                continue
            date = row["partition_date"] and exact_stamp(row["partition_date"])
            found.setdefault(key, {"events": [], "date": date})["events"].append(events[row["asset_event_id"]])
        return found

    def _is_awaited(self, dag_id: str, names: list[str]) -> Any:
        """Return the condition for the events in a DAG's schedule. names: its URIs and aliases, also of `Asset.ref`."""
        sql, events = self._sql, self._events
        schedule = self._table("dag_schedule_asset_reference", "dag_id asset_id")
        assets, aliases, through = self._assets.alias(), self._aliases.alias(), self._through.alias()
        alias_names = [name[len(ALIAS) :] for name in names if name.startswith(ALIAS)]
        alias_ids = sql.select(aliases.c.id).where(aliases.c.name.in_(alias_names))
        return sql.or_(
            events.c.asset_id.in_(sql.select(schedule.c.asset_id).where(schedule.c.dag_id == dag_id)),
            events.c.asset_id.in_(sql.select(assets.c.id).where(assets.c.uri.in_(names))),
            events.c.id.in_(sql.select(through.c.event_id).where(through.c.alias_id.in_(alias_ids))),
        )

    def _note_ignored(self, dag_id: str, condition: Any, accepted: set[int], *, is_partitioned: bool) -> None:
        """Note the newer events that a paused DAG did not get. Its producers or watchers were stopped too late."""
        sql, events = self._sql, self._events
        is_awaited = self._is_awaited(dag_id, names_in(condition))
        fits = events.c.partition_key.isnot(None) if is_partitioned else events.c.partition_key.is_(None)
        newer = self._newest(sql.and_(is_awaited, fits, self._is_new(dag_id)), HISTORY_MAX)
        if ignored := [one for one in newer if one["id"] not in accepted]:
            uris = ", ".join(sorted({one["uri"] for one in ignored}))
            text = f"the events of {uris} until {ignored[-1]['at']} that Airflow ignored, as it does for a paused DAG"
            self._note(dag_id, f"{text}; run the DAG yourself if it needs them")

    def _note(self, dag_id: str, what: str) -> None:
        note = {"dag": dag_id, "what": what}
        if note not in self._notes:
            self._notes.append(note)


def is_result(sql: Any, runs: Any) -> Any:
    """Return the condition for a finished run of a tick."""
    return sql.and_(runs.c.state.in_(["success", "failed"]), runs.c.run_type.in_(OF_TICKS))


def only_has_events(sql: Any, runs: Any) -> Any:
    """Return the condition for a run that assets have triggered, and that has never begun."""
    is_triggered = runs.c.run_type.in_(ON_ASSETS)
    return sql.and_(is_triggered, runs.c.state == "queued", runs.c.start_date.is_(None), runs.c.clear_number == 0)


def event_of(row: Any, aliases: list[str]) -> dict[str, Any]:
    """Return an event as a capture has it. Its `extra` is text, which keeps the order of the keys."""
    interval = row["data_interval_start"], row["data_interval_end"]
    event = {
        "id": row["id"],
        "uri": row["uri"],
        "name": row["name"],
        "asset_extra": decoded(row["asset_extra"]),
        "extra": json.dumps(decoded(row["extra"]) or {}),
        "source": [row[name] for name in SOURCE],
        "at": exact_stamp(row["timestamp"]),
        "key": row["partition_key"],
        "aliases": sorted(aliases),
        "interval": [exact_stamp(at) for at in interval] if all(interval) else [],
    }
    return {name: value for name, value in event.items() if value not in (None, {}, [])}


def history_of(events: list[dict[str, Any]], room: int) -> dict[str, Any]:
    """Return the newest events that fit into some bytes, and the time of the newest that was dropped."""
    first = len(events)
    while first > max(0, len(events) - HISTORY_MAX):
        room -= len(json.dumps(events[first - 1]))
        if room < 0:
            break
        first -= 1
    return {"events": events[first:], "dropped": events[first - 1]["at"] if first else None}


def condition_of(expression: Any, uris: dict[str, str]) -> Any:
    """Return a DAG's schedule as a URI, an alias, or `all` or `any` with further conditions. uris: by their names."""
    if isinstance(expression, str):
        return expression
    ((kind, value),) = expression.items()
    if kind in ("all", "any"):
        return [kind, *(condition_of(one, uris) for one in value)]
    if kind == "alias":
        return ALIAS + (value if isinstance(value, str) else value["name"])
    return value.get("uri") or uris.get(value["name"], value["name"])


def names_in(condition: Any) -> list[str]:
    """Return the URIs and aliases in a result of `condition_of`."""
    return [condition] if isinstance(condition, str) else [name for part in condition[1:] for name in names_in(part)]


def decoded(value: Any) -> Any:
    """Return the value of a JSON column. Some drivers have decoded it already."""
    return json.loads(value) if isinstance(value, (str, bytes)) else value


class LeftBehind:
    """What Airflow still needs or would do, and prime cannot take over. Raises the driver's errors."""

    def __init__(self, database: Database, settings: Settings) -> None:
        self._database = database
        self._sql = database.sql
        self._settings = settings
        self._names = database.table_names()

    def notes(self) -> Iterator[dict[str, str]]:
        """Yield `what` stays in Airflow, with the `dag` that it belongs to; "" = all."""
        of_runs = self._runs, self._old_results, self._backfills, self._deadlines
        for find in (*of_runs, self._earlier_values, self._of_all):
            yield from ({"dag": dag_id, "what": what} for dag_id, what in find())

    def _runs(self) -> Iterator[tuple[str, str]]:
        """Scheduled runs are counted with their DAG."""
        sql = self._sql
        runs = self._database.table("dag_run", "dag_id run_id run_type state clear_number", "start_date")
        is_open = sql.and_(runs.c.state.in_(["queued", "running"]), runs.c.run_type != "scheduled")
        query = sql.select(runs.c.dag_id, sql.func.count().label("number"), sql.func.min(runs.c.run_id).label("first"))
        for row in self._database.rows(query.where(is_open, ~only_has_events(sql, runs)).group_by(runs.c.dag_id)):
            others = f" and {row['number'] - 1} more" if row["number"] > 1 else ""
            yield row["dag_id"], f"its unfinished run {row['first']}{others}; let Airflow finish that work"

    def _old_results(self) -> Iterator[tuple[str, str]]:
        limit = self._database.results_limit()
        continuous = self._database.continuous()
        for dag_id, count in self._database.result_counts().items():
            if count > limit and dag_id not in continuous:
                yield dag_id, f"the results before its last {limit:,} runs; a backfill of those days would repeat them"

    def _backfills(self) -> Iterator[tuple[str, str]]:
        if "backfill" not in self._names:
            return
        backfills = self._database.table("backfill", "dag_id", "from_date to_date completed_at")
        for row in self._database.rows(backfills.select().where(backfills.c.completed_at.is_(None))):
            period = f"{stamp(row['from_date'])} to {stamp(row['to_date'])}"
            yield (
                row["dag_id"],
                f"its unfinished backfill from {period}; let Airflow finish it, or use `prime backfill`",
            )

    def _deadlines(self) -> Iterator[tuple[str, str]]:
        if "deadline" not in self._names or "missed" not in self._database.column_names("deadline"):
            return
        runs = self._database.table("dag_run", "id dag_id state")
        deadlines = self._database.table("deadline", "dagrun_id missed")
        query = self._sql.select(runs.c.dag_id).join(deadlines, deadlines.c.dagrun_id == runs.c.id).distinct()
        for row in self._database.rows(query.where(deadlines.c.missed == self._sql.false(), runs.c.state != "success")):
            yield row["dag_id"], "the pending deadlines of its runs in Airflow; prime will not call their callbacks"

    def _earlier_values(self) -> Iterator[tuple[str, str]]:
        for dag_id in self._mentioning("include_prior_dates"):
            cure = "if it reads them, pass the last values to its first run"
            yield dag_id, f"the XComs of its earlier runs, and its file uses include_prior_dates; {cure}"

    def _mentioning(self, name: str) -> list[str]:
        """Return the DAGs whose files contain a name. The database does not record what tasks read."""
        code = self._database.table("dag_code", "fileloc source_code")
        dags = self._database.table("dag", "dag_id fileloc")
        files = self._sql.select(code.c.fileloc).where(code.c.source_code.like(f"%{name}%"))
        query = self._sql.select(dags.c.dag_id).where(dags.c.fileloc.in_(files))
        return [row["dag_id"] for row in self._database.rows(query)]

    def _of_all(self) -> Iterator[tuple[str, str]]:
        if (store := self._settings.get("state_store.backend")) not in ("", OWN_STATE_STORE):
            yield "", f"the asset state in {store}, because only Airflow's database is read"
        teams = self._database.rows(self._database.table("team", "name").select()) if "team" in self._names else []
        if teams:
            names = ", ".join(sorted(row["name"] for row in teams))
            yield (
                "",
                f"the teams {names}, so all DAGs get all Connections and Variables; use namespaces to separate them",
            )
        if unknown := unclassified(self._names):
            yield "", f"the tables {', '.join(unknown)}, which are unknown to prime; check whether your DAGs use them"


def unclassified(tables: list[str]) -> list[str]:
    """Return those of Airflow's tables that are in no group."""
    known = " ".join((CAPTURED, REPORTED, *IRRELEVANT.values())).split()
    return [name for name in tables if name.replace("dataset", "asset") not in known and not name.startswith(ARCHIVES)]


def stamp(at: datetime) -> str:
    """Return a time in RFC 3339, in whole seconds."""
    return exact_stamp(at)[:19] + "Z"


def exact_stamp(at: datetime) -> str:
    """Return a time in RFC 3339. SQLite and MySQL return UTC without a zone."""
    return (at.astimezone(UTC) if at.tzinfo else at).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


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
    notes: list[dict[str, str]] = []
    readers: dict[str, Callable[[], object]] = {"packages": packages, "settings": lambda: settings.changed(unread)}
    try:
        database = Database(settings, int(version.partition(".")[0]), unread)
        readers.update({part: getattr(database, part) for part in OF_THE_DATABASE})
        readers["assets"] = lambda: Assets(database, notes).content()
        readers["left_behind"] = lambda: list(LeftBehind(database, settings).notes())
    except Exception as error:
        cause = str(error) if isinstance(error, Unavailable) else f"connecting failed with {type(error).__name__}"
        unread.update(dict.fromkeys(OF_THE_DATABASE, cause))
    for part, read in readers.items():
        try:
            content[part] = read()
        except Exception as error:
            unread[part] = reason(error)
    if "assets" in content and "dags" in content:  # the files of the others are gone
        consumers = content["assets"]["consumers"]
        content["assets"]["consumers"] = {one: consumers[one] for one in consumers if one in content["dags"]}
    notes += content.get("left_behind", [])
    content["left_behind"] = [one for one in notes if one["dag"] in ("", *content.get("dags", ()))]
    content["left_out"] = leave_out_own(content, settings)
    content["files"] = paths(content, os.path.isfile)
    content["folders"] = paths(content, os.path.isdir)
    return {**content, "unread": unread}


def sentence_of(dag_id: str, what: str) -> str:
    """Return the warning about something that stays in Airflow."""
    return f"{dag_id} moves without {what}" if dag_id else f"the move leaves out {what}"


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
    for note in content["left_behind"]:
        sys.stderr.write(f"warning: {sentence_of(note['dag'], note['what'])}\n")


if __name__ == "__main__":
    main()
