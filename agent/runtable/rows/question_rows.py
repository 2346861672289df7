"""What an instance asks a person, and the decision (docs/design/tasks.md#approval)."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.base_row import Count, FrozenRow
from prime._contract import APPROVE, REJECT

RUN_BYTES_MAX: Final = 1024 * 1024  # of all questions and decisions of a run (P12)


class Answer(FrozenRow, frozen=True):
    """The decision of a person. by: as in the audit log. params: a JSON object."""

    options: tuple[str, ...]
    by: str
    at_ms: Count
    reason: str = ""
    params: bytes = b"{}"


class Question(FrozenRow, frozen=True):
    """What an attempt has asked.

    Attributes:
        within_ms: how long it waits for its answer.
        by: who may decide; () = every operator.
        any_issuer: these names also match without their issuer.
        multiple: an answer can have several options.
        defaults: the options that a form selects at first.
        params: a JSON object with the fields of a form: `value`, `description` and `schema` for each name.
    """

    text: str
    within_ms: Count
    by: tuple[str, ...] = ()
    options: tuple[str, ...] = (APPROVE, REJECT)
    any_issuer: bool = False
    multiple: bool = False
    defaults: tuple[str, ...] = ()
    params: bytes = b"{}"
    answer: Answer | None = None

    @property
    def size(self) -> int:
        """About how many bytes it takes."""
        texts = (self.text, *self.by, *self.options, *self.defaults)
        return len("".join(texts).encode()) + len(self.params) + (len(self.answer.params) if self.answer else 0)
