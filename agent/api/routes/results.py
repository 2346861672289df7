"""The route for a run's result as plain JSON or as a file, for clients without the `prime` package."""

from __future__ import annotations

import asyncio
from typing import Annotated, Final, NamedTuple

import msgspec
from aiohttp import web

from agent.api.context import ApiContext
from agent.api.routes.values import BYTES_TYPE, built_content, reading_values, stored_content
from agent.api.schemas import schema as s
from agent.api.server import downloads
from agent.api.server.routing import Routes, Within, context_of
from agent.errors import Refusal
from agent.jobspec.task_outputs import OutputsRefused, decode_outputs, shown_value
from agent.runtable.rows.model import Instance, InstanceState, Run, RunState
from agent.runtable.views.steps import last_steps
from agent.store.errors import ValueGone
from agent.util.value_file import HEADER_BYTES_MAX, body_of, header_of, size_of
from prime._contract import lacks_outputs
from prime._packed import decode

CONVERTED_BYTES_MAX: Final = 8 * 1024 * 1024  # of JSON that is built in memory instead of streamed (P12)
JSON_TYPE: Final = "application/json"
_Count = Annotated[int, msgspec.Meta(ge=0)]
ROUTES: Final = Routes()


class ResultQuery(s.ReadQuery, frozen=True):
    """`instance`: the step or item whose result is wanted. Default: the task, or the last step."""

    instance: str | None = None


class _File(msgspec.Struct, frozen=True, tag_field="$", tag="file"):
    """An encoded `prime.File`. at: its offset and size in the data that follows."""

    name: str = msgspec.field(name="v")
    at: tuple[_Count, _Count]


class _Span(NamedTuple):
    """A result that can be sent as it is stored. file_name: None for JSON."""

    blob: bytes
    offset: int
    size: int
    file_name: str | None = None


@ROUTES.read("/api/v1/runs/{run}/result", "runResult", Within.RUN, media="*/*", ranges=True, refusals=(409, 410, 413))
async def _result(request: web.Request, asked: ResultQuery) -> web.StreamResponse:
    """Get a run's result as plain JSON, or download the file that it returned."""
    context = context_of(request)
    run = await context.service.queries.run(request.match_info["run"])
    if run.is_passenger:
        raise Refusal("no_value", f"the run is part of a batch; ask for the result of run {run.batch}", 409)
    instance = context.service.queries.find_attempt(run, asked.instance, None)[0] if asked.instance else _last_task(run)
    with reading_values():
        found = await _of_instance(context, run, instance)
    headers = {"Content-Type": JSON_TYPE, "X-Content-Type-Options": "nosniff"}
    if isinstance(found, bytes):
        return await downloads.send(request, await built_content(found), headers)
    if found.file_name is not None:
        headers |= {"Content-Type": BYTES_TYPE, "Content-Disposition": downloads.attachment(found.file_name)}
    return await downloads.send(request, await stored_content(context, found.blob, found.offset, found.size), headers)


def _last_task(run: Run) -> Instance:
    """Return the task or step whose value is the result of a run. Raises Refusal."""
    if run.state not in {RunState.SUCCESS, RunState.SKIPPED}:
        raise Refusal("no_value", f"run {run.id} has no result: its state is {run.state}", 409)
    final = last_steps(run)
    last = [one for one in run.instances if one.plan.name in final]
    if not last:
        raise Refusal("no_value", f"run {run.id} has no result: it was imported", 409)
    if len(last) > 1:
        names = ", ".join(one.plan.name for one in last)
        raise Refusal("several_results", f"the run has several results; choose one with `instance`: {names}", 409)
    return last[0]


async def _of_instance(context: ApiContext, run: Run, instance: Instance) -> bytes | _Span:
    """Return an instance's result as JSON, or its place in a stored value. Raises Refusal, ValueGone, BlobError."""
    name = instance.plan.name
    if instance.state is InstanceState.SKIPPED:
        return b"null"
    if instance.plan.at_once is not None:
        raise Refusal("several_results", f"{name} has a result for each item; choose one, as in instance={name}.0", 409)
    outputs = next((one for one in context.service.queries.outputs(run, name) if one.instance == name), None)
    if outputs is None:
        raise Refusal("no_value", f"{name} has no return value, because no attempt succeeded", 409)
    blob = await context.service.queries.read_outputs(outputs.blob)
    if header_of(blob) is not None:
        return await _of_function(context, name, blob)
    if lacks_outputs(instance.last.facts if instance.last else {}, outputs.note):
        raise ValueGone(outputs.note)
    return msgspec.json.encode(decode(await asyncio.to_thread(decode_outputs, blob)))


async def _of_function(context: ApiContext, name: str, blob: bytes) -> bytes | _Span:
    """Return the result in a function's value, which consists of a header, a tree of JSON and data."""
    header = header_of(blob)
    assert header is not None
    if header.gone:
        raise ValueGone(header.gone)
    remedy = "read it with prime.Client.value"
    if header.url:
        raise Refusal("in_store", f"the value of {name} is at {header.url}, which agents do not read; {remedy}", 409)
    size = size_of(header, blob)
    head = await _read(context, _Span(blob, 0, min(size, 2 * HEADER_BYTES_MAX)))
    header = header_of(head) or header  # that of the blob omits the size of a large tree
    tree = _Span(blob, len(head) - len(body_of(head)), header.tree)
    data_offset = tree.offset + tree.size
    if not header.tagged:
        return tree
    if tree.size > CONVERTED_BYTES_MAX:
        raise Refusal("too_large", f"the value of {name} is too large to convert to JSON; {remedy}", 413)
    encoded = await _read(context, tree)
    not_json = f"the value of {name}, a {header.about.type}, is neither JSON nor a single file; {remedy}"
    try:
        if size == data_offset and not encoded.startswith(b'{"$":"file"'):
            return msgspec.json.encode(await asyncio.to_thread(shown_value, encoded, tagged=True))
        file = msgspec.json.decode(encoded, type=_File)
    except OutputsRefused, msgspec.DecodeError, RecursionError:
        raise Refusal("not_json", not_json, 409) from None
    if data_offset + sum(file.at) > size:
        raise ValueGone("its data is incomplete")
    return _Span(blob, data_offset + file.at[0], file.at[1], file.name)


async def _read(context: ApiContext, span: _Span) -> bytes:
    return b"".join([piece async for piece in context.worker.values.part(span.blob, span.offset, span.size)])
