"""The graph of a job's dbt models. The command line lists it, and sends it as an asset (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import timedelta
from enum import StrEnum
from typing import Annotated, Final, Literal

import msgspec

from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec, TaskSpec
from agent.jobspec.limits import ASSET_BYTES_MAX
from agent.jobspec.timing import duration
from prime._dbt_contract import DESCRIPTIONS, LISTING, in_order

ASSETS: Final = (LISTING, DESCRIPTIONS)
KEY: Final = "MODELS"  # in the config of the task `dbt`
MODELS_MAX: Final = 5000  # P12: of one job. The same limit holds for the other tables that they read
MODE_KEY: Final = "INCREMENTAL"
EXEMPTION_KEY: Final = "prime_handles_late_rows"  # in the `meta` of a model
_LOOKS_BACK_MAX: Final = timedelta(days=36_500)

# Values of `Model.kind`
INCREMENTAL: Final = "incremental"
MICROBATCH: Final = "microbatch"
SEED: Final = "seed"
SNAPSHOT: Final = "snapshot"
TABLE: Final = "table"
VIEW: Final = "view"
MATERIALIZED: Final = ("materialized_view", "dynamic_table")


class Incremental(StrEnum):
    """The config `INCREMENTAL`: what each build does unasked for incremental models."""

    SHOW = "show"  # nothing
    REPAIR = "repair"  # it adds the batches that microbatch models lack
    REFRESH = "refresh"  # it also refreshes the models that are out of date


class Batching(msgspec.Struct, frozen=True, omit_defaults=True):
    """The config of a microbatch model. begin_ms: 0 = it is not known before a run."""

    size: Literal["hour", "day", "month", "year"] = "day"
    lookback: int = 1
    begin_ms: Annotated[int, msgspec.Meta(ge=0)] = 0


class Model(msgspec.Struct, frozen=True, omit_defaults=True):
    """A selected model, seed or snapshot. Tables are `schema.alias`, with their database if that is ambiguous.

    Attributes:
        id: dbt's unique id, such as `model.shop.orders`.
        digest: how the output `again` names it.
        reads: the tables directly above it, or above its ephemeral models.
        tests: the ids of its selected tests.
        instance, item: the task or step that builds it, and its value of `for_each` as JSON.
        after: the tables of the job's models whose data reaches it through nodes that the job does not select.
        checksum: changes with the node's own code and properties; "" = unknown.
        kind: its `materialized`, or `microbatch`; "" = 0.24.0 or earlier has listed it.
        full_refresh: its config of this name.
        handles_late_rows: it has `meta: {prime_handles_late_rows: true}`.
        late_rows_period: that key's value as written, if it is no boolean. It should be a period such as `3d`.
        code: of an incremental model: changes with its SQL and its ephemeral parents, and with some comments.
        sql: the same by the dialect of its adapter, also of a materialized view; "" = 0.25.0 or earlier has listed it.
        ancestry: of such a model, and of those above it: changes with its SQL, the project's macros that it calls, and
            the ancestry of its parent models. That of a materialized view has only its ephemeral parents.
        removed_rows: of a microbatch model: whether a batch has `deleted` or `kept` the rows that its source no longer
            has; "" = unknown.
        flag_parents: the ids of the views, tables and ephemeral models above it that read `flags.FULL_REFRESH`.
        foreign_flag_parents: those of them that the job does not build.
        dbt2: dbt 2 has listed it, so prime can neither refresh it nor add batches to it.
    """

    id: str
    table: str
    digest: str
    reads: tuple[str, ...] = ()
    tests: tuple[str, ...] = ()
    instance: str = ""
    item: str = ""
    after: tuple[str, ...] = ()
    checksum: str = ""
    kind: str = ""
    full_refresh: bool | None = None
    handles_late_rows: bool = False
    code: str = ""
    batching: Batching = Batching()
    late_rows_period: str = ""
    sql: str = ""
    ancestry: str = ""
    removed_rows: str = ""
    flag_parents: tuple[str, ...] = ()
    foreign_flag_parents: tuple[str, ...] = ()
    dbt2: bool = False

    @property
    def name(self) -> str:
        """Its name in dbt: `orders`, or `orders.v2`."""
        return self.id.split(".", 2)[-1]

    @property
    def is_incremental(self) -> bool:
        """Whether a build keeps the rows of the one before. With `full_refresh: true`, none does."""
        return self.kind in (INCREMENTAL, MICROBATCH) and not self.full_refresh

    @property
    def is_materialized(self) -> bool:
        """Whether a build keeps the query of the one before, as for a materialized view or a dynamic table."""
        return self.kind in MATERIALIZED and not self.full_refresh

    @property
    def looks_back(self) -> timedelta | None:
        """How long before its newest day it finds late rows by itself; None = it states no valid period."""
        if not self.late_rows_period:
            return None
        try:
            period = duration.parse(self.late_rows_period)
        except ValueError:  # the apply warns of it
            return None
        return period if timedelta(0) <= period <= _LOOKS_BACK_MAX else None


class Node(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """A selected test, with the fields of `Model`. reads: the tables that it tests. after: the others above it."""

    id: str
    reads: tuple[str, ...] = ()
    instance: str = ""
    item: str = ""
    after: tuple[str, ...] = ()
    checksum: str = ""


class Description(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """What a project declares about a model or a source. columns: the name, type and description of each."""

    table: str
    text: str = ""
    columns: tuple[tuple[str, str, str], ...] = ()


class Graph(msgspec.Struct, frozen=True):
    """What dbt selects.

    Attributes:
        tested: the tables of `dbt test`, which builds nothing.
        files: those below `in/` whose effect the checksums cover.
        descriptions: only on their way to an asset of their own.
    """

    models: tuple[Model, ...] = ()
    tested: tuple[str, ...] = ()
    tests: tuple[Node, ...] = ()
    files: tuple[str, ...] = ()
    descriptions: tuple[Description, ...] = ()

    @property
    def all_tests(self) -> tuple[Node, ...]:
        """Its tests, also if 0.23.0 has listed them."""
        of_models = (Node(test, (one.table,), one.instance, one.item) for one in self.models for test in one.tests)
        return self.tests or tuple(of_models)

    @property
    def order(self) -> list[str]:
        """The ids of its nodes, by their position in the output `results`."""
        return in_order((one.id for one in self.models), (one.id for one in self.all_tests))

    @property
    def writes(self) -> set[str]:
        """The tables of its models."""
        return {model.table for model in self.models}

    @property
    def reads(self) -> set[str]:
        """The tables that it needs and does not build."""
        return {*self.tested, *(table for model in self.models for table in model.reads)} - self.writes


def asking_tasks(job: JobSpec) -> dict[str, TaskSpec]:
    """Return the task or the steps whose config may ask for their models, by name."""
    return {name: task for name, task in tasks_of(job).items() if task.config.get(KEY, "false") != "false"}


def written_mode(task: TaskSpec) -> Incremental | None:
    """Return the config `INCREMENTAL`. Any other value counts as unset, because a job may have such a variable."""
    written = task.config.get(MODE_KEY)
    return next((mode for mode in Incremental if mode == written), None)


def modes_of(job: JobSpec, graph: Graph) -> dict[str, Incremental]:
    """Return the mode of each task or step with models. The default is `repair`, except on dbt 2."""
    on_dbt2 = {model.instance for model in graph.models if model.dbt2}
    return {
        name: written_mode(task) or (Incremental.SHOW if name in on_dbt2 else Incremental.REPAIR)
        for name, task in asking_tasks(job).items()
    }


def mode_of_job(job: JobSpec, graph: Graph) -> Incremental:
    """Return the mode of that task or step with models which does the most."""
    return max(modes_of(job, graph).values(), key=list(Incremental).index, default=Incremental.SHOW)


def assets_of(job: JobSpec, assets: Mapping[str, str]) -> dict[str, str]:
    """Return those assets of a job that the command line has made of its models; none if it has no listing."""
    return {name: assets[name] for name in ASSETS if name in assets} if LISTING in assets and asking_tasks(job) else {}


def encode(graph: Graph) -> bytes:
    """Return the listing. It has a line for each node, so that two can be compared."""
    parts = msgspec.json.encode(graph.tested), *map(_lines, (graph.models, graph.tests, graph.files))
    return _plain(b'{"tested":%s,"models":%s,"tests":%s,"files":%s}\n' % parts)


def _lines(values: Iterable[object]) -> bytes:
    return b"[\n%s\n]" % b",\n".join(map(msgspec.json.encode, values))


def _plain(data: bytes) -> bytes:
    """Return JSON that is no template."""
    return data.replace(b"{{", b"{\\u007b")


def encode_descriptions(graph: Graph) -> tuple[bytes, int]:
    """Return the asset with the descriptions of a graph's tables, and the number of those beyond its limit."""
    tables = graph.writes | graph.reads
    kept = []
    room = ASSET_BYTES_MAX - len(_lines(()))
    wanted = {one.table: one for one in graph.descriptions if one.table in tables}
    for one in wanted.values():
        room -= len(_plain(msgspec.json.encode(one))) + len(",\n")
        kept += [one] if room >= 0 else []
    return _plain(_lines(kept)), len(wanted) - len(kept)


def decode_descriptions(data: bytes) -> dict[str, Description]:
    """Return the descriptions in their asset, by table. Raises ValueError."""
    return {one.table: one for one in msgspec.json.decode(data, type=list[Description])}


def compared(path: str, text: str) -> str:
    """Return an asset as a diff shows it. Checksums and descriptions only repeat the changes of the job's files."""
    if path != LISTING:
        return "" if path == DESCRIPTIONS else text
    try:
        graph = decode(text.encode())
    except ValueError:
        return text
    lines = [f"{one.id} builds {one.table} from [{', '.join(one.reads)}]" for one in graph.models]
    return "".join(f"{line}\n" for line in (*lines, *sorted({one.id for one in graph.all_tests})))


def decode(data: bytes) -> Graph:
    """Return the graph in an asset. Raises ValueError."""
    graph = msgspec.json.decode(data, type=Graph)
    for what, count in (("models", len(graph.models)), ("tables to read", len(graph.reads))):
        if count > MODELS_MAX:
            raise ValueError(f"expected at most {MODELS_MAX} {what}, got {count}; split them across several jobs")
    return graph


def joined(graphs: Iterable[Graph]) -> Graph:
    """Return the graph of several steps or items."""
    graphs = list(graphs)
    return Graph(
        models=tuple(one for graph in graphs for one in graph.models),
        tested=tuple(sorted({one for graph in graphs for one in graph.tested})),
        tests=tuple(one for graph in graphs for one in graph.tests),
        files=tuple(sorted({one for graph in graphs for one in graph.files})),
        descriptions=tuple(one for graph in graphs for one in graph.descriptions),
    )
