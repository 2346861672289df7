"""The queries of a task of Airflow 2 for other runs (docs/design/dags.md#queries).

Before a statement runs, the runs that it names are copied into the scratch file. One that prime cannot answer in this
way fails the task, because an empty result would look like a right one.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from types import FrameType
from typing import Any, Final, NamedTuple

ANSWERED: Final = "prime_answered"  # the execution option of a statement whose rows are there
_RUNS: Final = frozenset({"dag_run", "task_instance"})
_EMPTY: Final = frozenset(
    {"xcom", "dag", "dag_tag", "serialized_dag", "import_error", "log", "job", "task_fail", "sla_miss", "dataset_event"}
)
"""Tables whose rows prime lacks, and for which Airflow's own functions ask too."""
_GIVEN: Final = frozenset({"connection", "variable", "slot_pool"})  # by `given_rows.py`
_COLUMNS: Final = re.compile(
    "id|dag_id|run_id|task_id|map_index|state|try_number|duration|run_type|external_trigger|conf|queued_at"
    "|(execution|start|end)_date|data_interval_(start|end)"
)
"""The columns that the rows of other runs have."""
_PASSING_ON: Final = frozenset(
    {"airflow", "sqlalchemy", "deprecated", "jinja2", "lazy_object_proxy", "pluggy", "sentry_sdk", "tenacity", "wrapt"}
)
_OF_PRIME: Final = f"{__name__.rpartition('.database.')[0]}."
_AFTER_A_QUERY: Final = ("_load_for_state", "load_scalar_attributes")  # SQLAlchemy completes an object there

Scope = dict[str, set[Any]]
"""The values to which the conditions of a statement limit some columns."""


class Caller(NamedTuple):
    """From where a statement comes.

    Attributes:
        is_of_project: from the code of the task, and not from prime's.
        module: that of Airflow which this code has called; "" = it has called SQLAlchemy itself.
        is_direct: no code of Airflow is in between, not even a helper.
        is_of_hook: Airflow looks for one Connection, after its other sources.
        is_of_object: it loads an attribute of an object that the task has already.
    """

    is_of_project: bool
    module: str
    is_direct: bool
    is_of_hook: bool
    is_of_object: bool


class Queries:
    """The listener of a task's statements.

    Args:
        own: `id`, `dag_id`, `run_id` and `execution_date` of the task's run.
        numbers: the `id` of each run in the file, by DAG and run_id.
        copy: takes the connection, a DAG, a scope, and the tasks that it names; None = it needs no task instances.
        refuse: fails the task with a reason.
        warn: reports a text.
    """

    def __init__(
        self,
        own: Mapping[str, Any],
        numbers: Mapping[tuple[str, str], int],
        copy: Callable[[Any, str, Scope, list[str] | None], None],
        refuse: Callable[[str], object],
        warn: Callable[[str], object],
    ) -> None:
        self._own = own
        self._numbers = numbers
        self._copy = copy
        self._refuse = refuse
        self._warn = warn

    def listen(self) -> None:
        """Look at all statements from now on."""
        import sqlalchemy
        from airflow import settings

        sqlalchemy.event.listen(settings.engine, "before_execute", self._before)

    def _before(self, connection: Any, statement: Any, many: Any, values: Any, options: Mapping[str, Any]) -> None:
        from sqlalchemy.exc import DBAPIError

        if options.get(ANSWERED):
            return
        caller = caller_of(sys._getframe(1))  # noqa: SLF001  documented
        is_of_project = caller.is_of_project
        if getattr(statement, "is_dml", False):
            if getattr(statement.table, "name", "") in _RUNS:
                for one in many or [values]:
                    self._check_write(statement, one, is_of_project=is_of_project)
        elif is_of_project and getattr(statement, "is_selectable", False):
            try:
                self._read(connection, statement, values, caller)
            except DBAPIError as error:  # as when another connection of the task has the lock
                self._refuse(f"prime cannot copy the runs for a query: {error.orig}")
        elif is_of_project:
            self._check_text(str(statement))

    def _check_text(self, text: str) -> None:
        tables = {name.lower() for name in re.findall(r'(?i)\b(?:from|join|update|into)\s+"?(\w+)', text)}
        if refused := tables & (_RUNS | _EMPTY):
            cure = "use DagRun.find(dag_id=...)"
            self._refuse(f"prime cannot answer SQL text for Airflow's table {min(refused)}; {cure}")
        else:
            self._warn_of_unfilled(tables)

    def _warn_of_unfilled(self, tables: set[str]) -> None:
        from airflow.models.base import Base

        for table in sorted(tables.intersection(Base.metadata.tables) - _RUNS - _GIVEN):
            self._warn(f"prime does not fill Airflow's table {table}, so a query of it can miss rows")

    def _check_write(self, statement: Any, values: Mapping[str, Any], *, is_of_project: bool) -> None:
        """Refuse a write to another run. Airflow can flush the project's change after its function has returned."""
        if statement.is_insert:
            scope = {name: {values[name]} for name in self._own if name in values}
        else:
            scope = self._named(_scope(statement.whereclause, values))
        if not self._is_own(scope) and (is_of_project or "dag_id" in scope):
            cure = "use TriggerDagRunOperator, `prime run clear` or `prime run mark`"
            self._refuse(f"a task cannot change other runs in Airflow's table {statement.table.name}; {cure}")

    def _read(self, connection: Any, statement: Any, values: Mapping[str, Any], caller: Caller) -> None:
        selects = list(_selects(statement))
        every = [part for _select, parts in selects for part in parts]
        tables = {*map(_table, every)}
        if caller.is_direct:
            self._check_text(" ".join(part.text for part in every if part.__visit_name__ == "textclause"))
        if not caller.is_of_object:  # Airflow's own functions ask for many tables, and do without their rows
            self._warn_of_unfilled(tables - _EMPTY if caller.is_direct else tables & _tables_of(caller.module))
        if lacking := tables & _EMPTY:
            if caller.is_direct:
                cure = "use xcom_pull" if "xcom" in lacking else "query DagRun or TaskInstance by their dag_id"
                self._refuse(f"prime cannot answer a query of Airflow's table {min(lacking)}; {cure}")
            return
        scopes = list(self._scopes(selects, values))
        if not all("dag_id" in scope for scope in scopes):
            self._refuse("prime cannot answer a query of runs that names no DAG; filter it by dag_id, with == or in_")
        for scope in (scope for scope in scopes if not self._is_own(scope)):
            self._check_columns(selects)
            tasks = [*scope.get("task_id", ())] if "task_instance" in str(statement) else None
            for dag_id in sorted(scope.get("dag_id", ())):
                self._copy(connection, dag_id, scope, tasks)

    def _scopes(self, selects: Sequence[tuple[Any, list[Any]]], values: Mapping[str, Any]) -> Iterator[Scope]:
        """Yield the scope of each select of runs, unless it has the same DAGs as another one."""
        found = [
            (self._named(_scope(getattr(select, "whereclause", None), values)), parts)
            for select, parts in selects
            if _RUNS.intersection(map(_table, parts))
        ]
        has_dags = any("dag_id" in scope for scope, _parts in found)
        is_linked = any(_links_dags(part) for _select, parts in selects for part in parts)
        for scope, parts in found:
            has_alias = any(map(_is_alias, parts))
            if "dag_id" in scope:
                yield {"dag_id": scope["dag_id"]} if has_alias else scope  # each alias has its own runs
            elif not (has_dags and is_linked):
                yield scope

    def _check_columns(self, selects: Sequence[tuple[Any, list[Any]]]) -> None:
        for select, _parts in selects:
            used = (*getattr(select, "_where_criteria", ()), *getattr(select, "_order_by_clauses", ()))
            for name in (_column(part) for clause in used for part in _parts_of(clause)):
                if name and not _COLUMNS.fullmatch(name):
                    self._refuse(f"prime does not know the column {name} of other runs; use their states and dates")

    def _named(self, scope: Scope) -> Scope:
        """Return a scope with the names of the runs that it has by their `id`."""
        keys = [key for key, number in self._numbers.items() if number in scope.get("id", ())]
        return {"dag_id": {key[0] for key in keys}, "run_id": {key[1] for key in keys}} if keys else scope

    def _is_own(self, scope: Scope) -> bool:
        same = {name for name, value in self._own.items() if scope.get(name) == {value}}
        return same > {"dag_id"}


def caller_of(frame: FrameType | None) -> Caller:
    """Return from where the statement comes that a frame of SQLAlchemy executes."""
    modules: list[str] = []  # of Airflow, the innermost first
    is_of_object = is_of_project = False
    while frame is not None:
        name = str(frame.f_globals.get("__name__"))
        package = name.partition(".")[0]
        if package not in _PASSING_ON and package not in sys.stdlib_module_names:
            is_of_project = not name.startswith(_OF_PRIME)
            break
        if package == "airflow":
            modules.append(name)
        is_of_object = is_of_object or frame.f_code.co_name in _AFTER_A_QUERY
        frame = frame.f_back
    called = next((name for name in reversed(modules) if not name.startswith("airflow.utils.")), "")
    return Caller(is_of_project, called, not modules, "airflow.secrets.metastore" in modules, is_of_object)


def _tables_of(module: str) -> set[str]:
    """Return the tables whose classes a module of Airflow defines. prime answers the functions of XCom."""
    from airflow.models.base import Base

    return {one.local_table.name for one in Base.registry.mappers if one.class_.__module__ == module} - {"xcom"}


def _parts_of(clause: Any) -> Iterator[Any]:
    """Yield a clause and its parts, without those of a select inside it."""
    yield clause
    if clause.__visit_name__ not in ("select", "table"):
        for child in clause.get_children():
            yield from _parts_of(child)


def _selects(statement: Any) -> Iterator[tuple[Any, list[Any]]]:
    """Yield a statement and each select inside it, with their own parts."""
    pending = [statement]
    for select in pending:  # grows in the loop
        parts = [part for child in select.get_children() for part in _parts_of(child)]
        pending += {part for part in parts if part.__visit_name__ == "select"}.difference(pending)
        yield select, parts


def _is_alias(part: Any) -> bool:
    return getattr(getattr(part, "table", part), "__visit_name__", "") == "alias"


def _table(part: Any) -> str:
    """Return the name of the table that a part is, or whose column it is; "" for other parts."""
    table = getattr(part, "table", part)
    table = table.element if _is_alias(part) else table
    return table.name if getattr(table, "__visit_name__", "") == "table" else ""


def _column(part: Any) -> str:
    return part.name if part.__visit_name__ == "column" and _table(part) in _RUNS else ""


def _operator(clause: Any) -> str:
    return getattr(getattr(clause, "operator", None), "__name__", "")


def _links_dags(part: Any) -> bool:
    return _operator(part) == "eq" and all(getattr(side, "name", "") == "dag_id" for side in (part.left, part.right))


def _scope(clause: Any, values: Mapping[str, Any]) -> Scope:
    """Return what the `=` and `IN` of a condition allow. values: of the parameters that have none of their own."""
    if getattr(clause, "__visit_name__", "") == "grouping":
        return _scope(clause.element, values)
    match _operator(clause):
        case "and_" | "or_" as operator:
            scopes = [_scope(one, values) for one in clause.clauses]
            names = {name for scope in scopes for name in scope}
            names = {name for name in names if operator == "and_" or all(name in scope for scope in scopes)}
            return {name: {value for scope in scopes for value in scope.get(name, ())} for name in names}
        case "exists":  # as for `TaskInstance.execution_date`
            inner = _scope(getattr(clause.element.element, "whereclause", None), values)
            return {name: inner[name] for name in inner.keys() & {"execution_date"}}
        case "eq" | "in_op" as operator:
            for column, bound in ((clause.left, clause.right), (clause.right, clause.left)):
                if _column(column).endswith(("id", "execution_date")) and bound.__visit_name__ == "bindparam":
                    value = values.get(bound.key, bound.effective_value)
                    return {column.name: set(value) if operator == "in_op" else {value}}
    return {}
