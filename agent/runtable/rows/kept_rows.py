"""The row of a namespace's kept folder (docs/design/dags.md#kept-folders)."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.base_row import FrozenRow

KEPT_MAX: Final = 1000  # rows; each can be a label of every agent (P12)


class KeptFolder(FrozenRow, frozen=True):
    """The identity of a folder. Only a folder with this mark is used.

    Attributes:
        agent: the agent that writes the mark; "" = a pod does.
        written: the mark is in the folder, so nothing may write it again.
    """

    mark: str
    agent: str
    written: bool
