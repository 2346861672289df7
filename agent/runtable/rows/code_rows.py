"""The codes that a job has had, and which of them wrote each tick (docs/design/code.md)."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final, NamedTuple

import msgspec

from agent.runtable.rows.base_row import NEVER, Count, FrozenRow
from agent.runtable.rows.tick_rows import FOR_EVER

CODES_MAX: Final = 16  # of one job, with EARLIER (P12)
CODE_RANGES_MAX: Final = 32  # of one job (P12)
DIGEST_BYTES: Final = 16
EARLIER: Final = 0  # the number of all codes that a record no longer tells apart
FIRST: Final = 1  # the number of a job that has never changed


class CodeChange(FrozenRow, frozen=True):
    """The result of comparing the code of an applied job with the code that a command gives it.

    Attributes:
        spec: the `Job.spec` that was compared; "" = the job was not applied.
        before, after: the hashes of both codes. They are equal, or both empty, if the code stays. An empty `before`
            alone means that the old code could not be read.
    """

    spec: str
    before: bytes = b""
    after: bytes = b""


class Code(FrozenRow, frozen=True):
    """One code of a job.

    Attributes:
        applied_ms: when it last became the present one; NEVER = before the first change.
        digest: by which an apply recognises it; empty = unknown.
    """

    number: Count
    applied_ms: int = NEVER
    digest: bytes = b""


class CodeSpan(NamedTuple):
    """The times after one and up to another, whose successes all have one code."""

    after_ms: int
    through_ms: int
    number: int


class Codes(FrozenRow, frozen=True):
    """The content of `TickRecord.codes`.

    Attributes:
        known: in the order in which they were last applied, so the present one is last. EARLIER is not among them.
        highest: the highest number that the job has had. A forgotten number is not used again.
        ends, numbers: range n has the times after `ends[n - 1]` and up to `ends[n]`. The last one has no end. A range
            says something only about its successful ticks.
    """

    known: tuple[Code, ...] = (Code(FIRST),)
    highest: Count = FIRST
    ends: tuple[int, ...] = (FOR_EVER,)
    numbers: tuple[Count, ...] = (FIRST,)

    @property
    def present(self) -> int:
        """The number of the applied code."""
        return self.known[-1].number

    def at(self, tick_ms: int) -> int:
        """Return the number of the code that wrote a successful tick."""
        return self.numbers[bisect_left(self.ends, tick_ms)]

    def spans(self) -> Iterator[CodeSpan]:
        """Yield the ranges, oldest first."""
        return map(CodeSpan, (NEVER, *self.ends), self.ends, self.numbers, strict=False)

    def packed(self) -> bytes:
        """Return the bytes that a record stores. As objects, full records would take several times the memory."""
        return msgspec.msgpack.encode(self)

    @staticmethod
    def unpacked(data: bytes) -> Codes:
        """Return the codes in the bytes of a record. A job that has never changed has none."""
        return _decoder.decode(data) if data else _UNCHANGED


_decoder: Final = msgspec.msgpack.Decoder(Codes)
_UNCHANGED: Final = Codes()
