"""The numbers of a job's codes, and the record of which one wrote each tick (docs/design/code.md).

The service compares the code. These rules only compare its hashes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from agent.runtable.indexes import families
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.code_rows import CODE_RANGES_MAX, CODES_MAX, EARLIER, Code, CodeChange, Codes, CodeSpan
from agent.runtable.rows.model import InstanceKind, InstanceState, Reason, Run, RunState
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import tick_record


def successes(record: TickRecord, span: CodeSpan) -> Iterator[CodeSpan]:
    """Yield the parts of a range whose ticks have succeeded."""
    for after_ms, through_ms, state in record.states.within(span.after_ms, span.through_ms):
        if state is TickState.SUCCESS:
            yield CodeSpan(after_ms, through_ms, span.number)


# -- applies -----------------------------------------------------------------------------------------------------------


def jobs_applied(
    table: Table, project: str, replaced: Mapping[str, Job | None], changes: Mapping[str, CodeChange | None] | None
) -> None:
    """Record the codes of jobs that were just stored.

    Args:
        replaced: their rows before the command, by name.
        changes: what the proposer has found for the jobs that it changes. An entry is None if its job has no days of
            its own. None = the proposer has compared no code.
    """
    if changes is None:
        return
    for name, old in replaced.items():
        old_spec = "" if old is None else old.spec
        job = families.definition(table.rows, project, name)
        assert job is not None
        spec = job.spec
        change = changes.get(name, CodeChange(spec))  # without an entry, the proposer saw this very job applied
        if change is None:
            continue
        is_repeated = spec == old_spec and change.spec != spec  # an equal command has come first
        if not is_repeated:
            _apply(table, f"{project}/{name}", change, old_spec)


def variables_applied(table: Table, project: str, changes: Mapping[str, CodeChange]) -> None:
    """Record the codes of the jobs whose templates name a variable that has just changed."""
    for name, change in changes.items():
        job = families.definition(table.rows, project, name)
        if job is not None:
            _apply(table, f"{project}/{name}", change, job.spec)


def rejoined(table: Table, member: str, family: str) -> None:
    """Give a returning member its family's code, which may have changed while the member was deleted."""
    record = table.rows.records[member]
    own = Codes.unpacked(record.codes)
    of_family = Codes.unpacked(table.rows.records.get(family, TickRecord()).codes).known
    last = own.known[-1]
    if of_family[-1].applied_ms <= last.applied_ms:
        return
    # A code gets its hash only when it is replaced, which the member has missed.
    before = last.digest or next((code.digest for code in of_family if code.number == last.number), b"")
    _apply(table, member, CodeChange("", before, of_family[-1].digest), "")


def _apply(table: Table, key: str, change: CodeChange, replaced_spec: str) -> None:
    """Store the code that a command gives a job in place of the job with the hash `replaced_spec`."""
    record = table.rows.records.get(key)
    is_compared = change.spec == replaced_spec  # else another apply came in between, so any code may be new
    if record is None or (is_compared and change.before == change.after):
        return
    old = Codes.unpacked(record.codes)
    new = changed(record, old, change if is_compared else CodeChange(""), table.rows.time_ms)
    if new is not old:
        table.put_record(key, replace(record, codes=new.packed()))


def changed(record: TickRecord, codes: Codes, change: CodeChange, now_ms: int) -> Codes:
    """Return the codes of a job after a change. A code with a known hash gets its number back."""
    *former, present = codes.known
    if change.after and change.after == present.digest:
        return codes
    number = codes.highest + 1
    for code in former:
        if change.after and code.digest == change.after:
            number = code.number
    others = [code for code in former if code.number != number]
    replaced = replace(present, digest=change.before or present.digest)  # the stored hash may be an older kind
    known = (*others, replaced, Code(number, now_ms, change.after))
    return _with_few_codes(record, replace(codes, known=known, highest=max(codes.highest, number)))


def _with_few_codes(record: TickRecord, codes: Codes) -> Codes:
    """Return the codes within their limit. The oldest one without ticks goes first, else the oldest of all (P12)."""
    if len(codes.known) < CODES_MAX:  # one place is for EARLIER
        return codes
    spans = _joined(record, codes.spans())
    with_ticks = {span.number for span in spans}
    former = codes.known[:-1]
    dropped = next((code for code in former if code.number not in with_ticks), former[0])
    known = tuple(code for code in codes.known if code is not dropped)
    spans = [span._replace(number=EARLIER) if span.number == dropped.number else span for span in spans]
    return _with_spans(replace(codes, known=known), _joined(record, spans))


# -- successes ---------------------------------------------------------------------------------------------------------


def ended(table: Table, run: Run) -> None:
    """Record the code of a run that has ended or was marked, if it is a success. Its tick must have its new state."""
    key = f"{run.project}/{run.job}"
    record = table.rows.records.get(key)
    if record is None or not record.codes:
        return
    if run.origin not in TICK_ORIGINS or run.state is not RunState.SUCCESS:
        return
    codes = Codes.unpacked(record.codes)
    after_ms, tick_ms, _state = tick_record.span_of(table, run, TickState.SUCCESS)
    written = CodeSpan(after_ms, tick_ms, _number_of(run, codes))
    if written.number != codes.at(tick_ms):
        spans = _joined(record, _with_span(codes, written))
        codes = _with_spans(codes, _joined(record, _with_few_spans(spans, tick_ms)))
        table.put_record(key, replace(record, codes=codes.packed()))


def _number_of(run: Run, codes: Codes) -> int:
    """Return the number of the code that has written the data of a successful run."""
    tasks = [instance for instance in run.instances if instance.plan.kind is InstanceKind.TASK]
    worked = [task for task in tasks if task.state is InstanceState.SUCCESS and task.reason is not Reason.MARKED]
    if run.reason is Reason.MARKED or not worked:  # an operator or another scheduler vouches for the data
        return codes.present
    number = run.code
    if run.kept_code is not None and any(task.kept is not None for task in worked):
        number = run.kept_code
    is_known = any(code.number == number for code in codes.known)
    return number if is_known else EARLIER


def _with_span(codes: Codes, new: CodeSpan) -> Iterator[CodeSpan]:
    """Yield the ranges with another number for the times of a span."""
    for old in codes.spans():
        if old.after_ms < new.after_ms:
            yield old._replace(through_ms=min(old.through_ms, new.after_ms))
    yield new
    for old in codes.spans():
        if old.through_ms > new.through_ms:
            yield old._replace(after_ms=max(old.after_ms, new.through_ms))


def _joined(record: TickRecord, spans: Iterable[CodeSpan]) -> list[CodeSpan]:
    """Return as few ranges as say the same: one without a success joins its neighbour, as do those with one number.

    The newest success thus gives its number to all later times, and the next success with that code changes nothing.
    """
    joined: list[CodeSpan] = []
    is_last_free = False  # all ranges so far lack a success
    for span in spans:
        is_free = record.filled and not any(successes(record, span))  # an unfilled record may still get successes
        if joined and (is_free or span.number == joined[-1].number):
            joined[-1] = joined[-1]._replace(through_ms=span.through_ms)
            is_last_free = is_last_free and is_free
        elif is_last_free:
            joined[-1] = span._replace(after_ms=joined[-1].after_ms)
            is_last_free = False
        else:
            joined.append(span)
            is_last_free = is_free
    return joined


def _with_few_spans(spans: list[CodeSpan], written_ms: int) -> list[CodeSpan]:
    """Return the ranges within their limit. The oldest ones merge into EARLIER (P12).

    The range of the tick that was just written stays. A repair begins with the oldest tick, and would else never end.
    """
    spans = list(spans)
    written = next(place for place, span in enumerate(spans) if written_ms <= span.through_ms)
    first = written + 1 if written < 2 else 0
    while len(spans) > CODE_RANGES_MAX:
        spans[first : first + 2] = [CodeSpan(spans[first].after_ms, spans[first + 1].through_ms, EARLIER)]
        if spans[first + 1].after_ms < written_ms <= spans[first + 1].through_ms:
            first += 2
    return spans


def _with_spans(codes: Codes, spans: list[CodeSpan]) -> Codes:
    ends = tuple(span.through_ms for span in spans)
    return replace(codes, ends=ends, numbers=tuple(span.number for span in spans))
