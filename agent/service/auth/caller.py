"""The sender of a request."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from agent.errors import Refusal
from agent.runtable.rows.audit import By
from agent.service.auth.rights import ALL, Rights


@dataclass(frozen=True, slots=True)
class Caller:
    """The sender of a request.

    Args:
        principal: identifies the sender. Idempotency keys are separate for each principal.
        name: shown as `requested_by`.
        rights: what the sender may do.
        address: the client's address, "" if unknown.
        why: the reason for an action on runs (cancel, retry, clear, mark), for the audit log.
        assume_stopped: with such an action the sender confirms that work on lost agents has ended.
        code_ban: why the sender must not change code or secrets, whatever its grants; "" = it may.
    """

    principal: str = "local"
    name: str = "anonymous"
    rights: Rights = ALL
    address: str = ""
    why: str = ""
    assume_stopped: bool = False
    code_ban: str = ""

    def check_code_ban(self) -> None:
        """Raise Refusal("keys_exposed") if the sender must not change code or secrets."""
        if self.code_ban:
            raise Refusal("keys_exposed", self.code_ban, 403)

    def stating(self, why: str, *, assume_stopped: bool = False) -> Caller:
        """Return the caller with what the request states."""
        return replace(self, why=why, assume_stopped=assume_stopped)

    def by(self, agent: str) -> By:
        """Return the caller as an entry of the audit log names it. agent: the one that received the request."""
        return By(self.name, agent, self.address)


ANONYMOUS: Final = Caller()
