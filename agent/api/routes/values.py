"""Routes for the outputs of a run, and the values of its functions (docs/design/data.md#values)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Annotated, Any, Final, Literal

import msgspec
from aiohttp import web

from agent.api.context import ApiContext
from agent.api.schemas import run_schema as r
from agent.api.schemas import schema as s
from agent.api.server import downloads
from agent.api.server.routing import Routes, Within, context_of
from agent.errors import Refusal
from agent.jobspec.task_outputs import decode_outputs
from agent.store.blobs import name_of
from agent.store.errors import BlobError, ValueGone
from agent.util.value_file import Header, header_of, size_of, span_of
from agent.worker.start.inputs import HistoryBehind, Inputs
from agent.worker.start.wanted import NoInput, Wanted

SHOWN_BYTES_MAX: Final = 64 * 1024 * 1024  # of the outputs in one response (P12)
BYTES_TYPE: Final = "application/octet-stream"
ROUTES: Final = Routes()


class OutputsQuery(r.AssetsQuery, frozen=True):
    """Which attempts. Default: the last attempt of each instance. With `brief`, each `outputs` is empty."""

    brief: bool = False


class ColumnView(s.View, frozen=True):
    """A column of a frame."""

    name: str
    type: str


class ValueView(s.View, frozen=True):
    """The description of the value that a Python function has returned.

    - `size`: its encoded bytes; 0 if it was never kept.
    - `length`: of a list, a dict or a set.
    - `shape`, `columns`: of a frame or an array. At most 100 columns are listed.
    - `place`: it is kept with the `run`, by the `agents` within their limits, or in the `store` at `url`.
    - `gone`: why it cannot be read; empty if it can. The agents do not look into a store.
    """

    type: str
    size: int
    length: int | None
    shape: list[int] | None
    columns: list[ColumnView]
    place: Literal["run", "agents", "store", ""]
    url: str
    gone: str


class OutputsView(s.View, frozen=True, omit_defaults=True):
    """The outputs of an attempt for later instances of its run.

    - `attempt`: 0 if a repair has kept the instance from an earlier run.
    - `note`: the reason if some were rejected.
    - `value`: only of a Python function. Its `outputs` are then that value as JSON, if it is small.
    """

    instance: str
    attempt: int
    outputs: dict[str, Any]
    note: str
    value: ValueView | None = None


class OutputsAnswer(s.View, frozen=True):
    """The outputs of a run's instances, in the order of the instances."""

    outputs: list[OutputsView]


class ValueQuery(s.ReadQuery, frozen=True, kw_only=True):
    """The instance that has returned the value. `position`: of a step that splits a list, only that element."""

    instance: str
    position: Annotated[int, msgspec.Meta(ge=0)] | None = None


class InputsQuery(s.ReadQuery, frozen=True, kw_only=True):
    """The instance that reads. `values`: the config PRIME_VALUES of a function."""

    instance: str
    values: str | None = None


class SourceView(s.View, frozen=True):
    """The arguments with which `runValue` returns a value."""

    run: str
    instance: str
    position: int | None


class InputsAnswer(s.View, frozen=True):
    """What an instance would read now.

    - `files`: JSON by its path in `in/`.
    - `values`: the files `in/.values/0` and so on.
    """

    files: dict[str, str]
    values: list[SourceView]


@ROUTES.read("/api/v1/runs/{run}/outputs", "runOutputs", Within.RUN, refusals=(409, 410, 413))
async def _outputs(request: web.Request, asked: OutputsQuery) -> OutputsAnswer:
    """Get the outputs that a run's attempts pass to later instances."""
    context = context_of(request)
    queries = context.service.queries
    found = list[OutputsView]()
    size = 0
    described: dict[int, tuple[Header, int]] = {}
    for one in queries.outputs(await queries.run(request.match_info["run"]), asked.instance, asked.attempt):
        blob = await queries.read_outputs(one.blob)
        if (header := header_of(blob)) is not None:
            described[len(found)] = header, size_of(header, blob)
        size += 0 if asked.brief else len(blob) if header is None else header.tree
        if size > SHOWN_BYTES_MAX:
            text = f"these outputs exceed {SHOWN_BYTES_MAX} bytes; select a single instance or item"
            raise Refusal("too_large", text, 413)
        outputs = {} if asked.brief else await asyncio.to_thread(decode_outputs, blob)
        found.append(OutputsView(instance=one.instance, attempt=one.attempt, outputs=outputs, note=one.note))
    causes = await context.worker.values.causes([header for header, _size in described.values()])
    for (number, (header, size)), cause in zip(described.items(), causes, strict=True):
        found[number] = msgspec.structs.replace(found[number], value=_view(header, size, cause))
    return OutputsAnswer(outputs=found)


def _view(header: Header, size: int, gone: str) -> ValueView:
    about = header.about
    return ValueView(
        type=about.type,
        size=size,
        length=about.length,
        shape=None if about.shape is None else [*about.shape],
        columns=[ColumnView(name=one.name, type=one.type) for one in about.columns],
        place="" if header.gone else "store" if header.url else "agents" if header.held else "run",
        url=header.url,
        gone=gone,
    )


@ROUTES.read("/api/v1/runs/{run}/value", "runValue", Within.RUN, media=BYTES_TYPE, ranges=True, refusals=(409, 410))
async def _value(request: web.Request, asked: ValueQuery) -> web.StreamResponse:
    """Get a Python function's encoded return value, or another task's outputs as JSON."""
    context = context_of(request)
    queries = context.service.queries
    chosen = queries.outputs(await queries.run(request.match_info["run"]), asked.instance)
    if (one := next((one for one in chosen if one.instance == asked.instance), None)) is None:
        raise Refusal("no_value", f"{asked.instance} has no return value, because no attempt succeeded", 409)
    blob = await queries.read_outputs(one.blob)
    if (header := header_of(blob)) is None:
        return await downloads.send(request, await built_content(blob), {"Content-Type": BYTES_TYPE})
    if asked.position is not None and asked.position >= len(header.items or ()):
        raise Refusal("invalid", f"query: the value of {asked.instance} has no element {asked.position}", 400)
    if header.held and not header.gone:
        content = await stored_content(context, blob, *span_of(header, blob, asked.position))
    else:  # a small value, or the address of one in a store
        with reading_values():
            content = await built_content(await anext(context.worker.values.content(blob, asked.position)))
    return await downloads.send(request, content, {"Content-Type": BYTES_TYPE})


@contextmanager
def reading_values() -> Iterator[None]:
    """Turn the errors of reading a value into refusals."""
    try:
        yield
    except ValueGone as error:
        raise Refusal("gone", str(error), 410) from error
    except BlobError as error:
        raise Refusal("unavailable", str(error), 503, retry_after_s=1) from error


async def stored_content(context: ApiContext, blob: bytes, offset: int, size: int) -> downloads.Content:
    """Return a span of a value as a download. blob: the outputs of a value that is neither gone nor in a store."""

    async def read(part_offset: int, part_size: int) -> AsyncIterator[bytes]:
        with reading_values():
            async for piece in context.worker.values.part(blob, offset + part_offset, part_size):
                yield piece

    return downloads.Content(size, await asyncio.to_thread(name_of, blob), read)


async def built_content(data: bytes) -> downloads.Content:
    """Return bytes in memory as a download."""

    async def read(offset: int, size: int) -> AsyncIterator[bytes]:
        yield data[offset : offset + size]

    return downloads.Content(len(data), await asyncio.to_thread(name_of, data), read)


@ROUTES.read("/api/v1/runs/{run}/inputs", "runInputs", Within.RUN, refusals=(409, 410))
async def _inputs(request: web.Request, asked: InputsQuery) -> InputsAnswer:
    """Get an instance's inputs from upstream jobs and earlier steps."""
    context = context_of(request)
    service = context.service
    run = await service.queries.run(request.match_info["run"])
    bundle = await service.queries.bundle(run)
    network = context.worker.reporter.network
    try:
        wanted = None if asked.values is None else msgspec.json.decode(asked.values, type=Wanted)
    except msgspec.DecodeError as error:
        raise Refusal("invalid", f"query: values: {error}", 400) from error
    try:
        found = await Inputs(service.context.replica, service.context.blobs, network, run, bundle).read(
            wanted, asked.instance
        )
    except NoInput as error:
        raise Refusal("no_value", str(error), 409) from error
    except (HistoryBehind, BlobError) as error:
        raise Refusal("unavailable", str(error), 503, retry_after_s=1) from error
    return InputsAnswer(
        files={path: data.decode(errors="replace") for path, data in found.files.items()},
        values=[SourceView(run=one.run, instance=one.instance, position=one.position) for one in found.sources],
    )
