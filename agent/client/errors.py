"""The exceptions of the client. Commands import them without loading the client and urllib3.

ClientError
├── UnreadableFile a file changed or became unreadable during its upload
├── Unreachable    no agent responds at any of the addresses
└── Refused        an agent refused the request: `code`, `detail`, `status`, `problems`
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Any


class ClientError(Exception):
    """Base class of the errors between a client and the agents."""


class UnreadableFile(ClientError):
    """A file could not be sent as a whole."""


class Unreachable(ClientError):
    """No agent responded."""


class Refused(ClientError):
    """An agent refused the request (RFC 9457). problems: errors in the texts that were sent."""

    def __init__(
        self, status: int, code: str, detail: str, problems: Sequence[Any] = (), project: str = "", hint: str = ""
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.code = code
        self.detail = detail
        self.problems = tuple(problems)
        self.project = project  # set with unknown_project and unknown_job
        self.hint = hint  # the part of `detail` that says what to do


class suppress_refused(AbstractContextManager[None]):  # noqa: N801  named like `contextlib.suppress`
    """Leave the block quietly after a refusal with one of these codes or statuses. Other refusals pass."""

    def __init__(self, *reasons: str | int) -> None:
        self._reasons = reasons

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        return isinstance(error, Refused) and (error.code in self._reasons or error.status in self._reasons)
