"""The value that a function has written: checked, searched for secrets, and stored (docs/design/data.md#values)."""

from __future__ import annotations

import secrets as randomness
from collections.abc import Callable
from dataclasses import dataclass
from typing import IO, TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from agent.jobspec.secret_search import CONTEXT_BYTES, SecretSearch, rejection
from agent.jobspec.task_outputs import (
    OutputsRefused,
    outputs_without_secrets,
    secret_in,
    shown_value,
    tables_without_secrets,
)
from agent.store.errors import ValueGone
from agent.util.value_file import BYTES_MAX, HEADER_BYTES_MAX, MAGIC, Header, Held, blob_of, body_of, header_of
from prime._contract import VALUE_BYTES_MAX

if TYPE_CHECKING:  # `prime job exec` imports this module on systems on which no agent runs
    from agent.cluster.value_replication import Values
    from agent.runtable.rows.model import Run

HEAD_BYTES: Final = HEADER_BYTES_MAX + BYTES_MAX  # has the header, and the tree if that is small


@dataclass(frozen=True, slots=True)
class LargeValue:
    """A value that is too large for a blob.

    Attributes:
        tree: empty if it is too large too.
        searched: the bytes at its beginning in which no secret was found.
        opened: opens its file; None = it does not exist.
    """

    header: Header
    tree: bytes
    size: int
    searched: int
    opened: Callable[[], IO[bytes] | None]
    search: SecretSearch

    @property
    def shown(self) -> bytes:
        """A blob with its description and its tree."""
        return blob_of(replace(self.header, size=self.size), self.tree)

    async def store(self, values: Values, run: Run, now_ms: int) -> bytes:
        """Store it, and return the blob that refers to it. Raises ValueGone."""
        origin = run.project, run.namespace, run.job, run.id, run.scheduled_at_ms
        new = Held(randomness.token_hex(16), *origin, now_ms, self.size)
        held = await values.store(new, self._piece, self._open)
        return blob_of(replace(self.header, held=held), self.tree)

    def _open(self) -> IO[bytes]:
        """Open its file. Raises ValueGone, OSError."""
        try:
            file = self.opened()
        except OutputsRefused:
            file = None
        if file is None:
            raise ValueGone("its file was replaced while the agent read it")
        return file

    def _piece(self, offset: int, size: int) -> bytes:
        """Return a piece that has no secret, nor the beginning of one. Raises ValueGone, OSError."""
        size = min(size, self.size - offset)
        before = min(offset, CONTEXT_BYTES)
        end = before + size
        with self._open() as file:
            file.seek(offset - before)
            data = file.read(end + self.search.reach)
        if len(data) < end:
            raise ValueGone("its file has changed while the agent read it")
        if secret := self.search.in_bytes(data, before + max(0, self.searched - offset), end):
            raise ValueGone(f"it contains {rejection(secret)}")
        return data[before:end]


def collect_value(
    head: bytes, size: int, opened: Callable[[], IO[bytes] | None], search: SecretSearch
) -> tuple[Header, bytes | LargeValue | None]:
    """Return the header of a value, and its blob unless it is large. For a gone one, the outputs that stay. Blocks.

    head: the first `HEAD_BYTES` of its file, which has `size` bytes.
    """
    try:
        header = _checked(head, size)
    except ValueError:  # its message could quote a secret
        return Header(gone="out/value is not in the format of prime"), None
    long = search.without_short()
    texts = [header.about.type, header.gone, header.url, *header.warnings, *(one.name for one in header.about.columns)]
    if secret := (in_state := secret_in([*header.state.values()], search)) or secret_in(texts, long):
        subject = "its changes of the state contain" if in_state else "it contains"
        return Header(gone=f"{subject} {rejection(secret)}", by_code=True), None
    if (tables := tables_without_secrets(header.tables, long)) != header.tables:
        secret = secret_in([*header.tables.keys() - tables], long) or secret_in([*header.tables.values()], long)
        if size > BYTES_MAX:  # such a file is stored as it is
            return Header(gone=f"a name that it has given to prime.wrote contains {rejection(secret)}"), None
        warning = f"prime.wrote is ignored where a name contains {rejection(secret)}"
        header = replace(header, tables=tables, warnings=(*header.warnings, warning))
        size = len(head := MAGIC + msgspec.json.encode(header) + b"\n" + body_of(head))
    body = body_of(head)
    tree = body[: header.tree] if header.tree <= BYTES_MAX else b""
    end = len(body) if size == len(head) else len(body) - search.reach  # `LargeValue` searches the rest
    if secret := _secret_in_tree(tree, search, tagged=header.tagged) or search.in_bytes(body, len(tree), end):
        gone = replace(header, gone=f"it contains {rejection(secret)}", by_code=True)
        return gone, outputs_without_secrets(tree, search, tagged=header.tagged)
    if header.gone:
        return header, None
    if size > VALUE_BYTES_MAX:
        return replace(header, gone=f"it has {size} bytes, and agents keep at most {VALUE_BYTES_MAX}"), None
    if size == len(head) and (header.url or len(body) <= BYTES_MAX):
        return header, head
    return header, LargeValue(header, tree, size, len(head) - len(body) + len(tree), opened, search)


def _checked(head: bytes, size: int) -> Header:
    """Return the header of a task's file. Raises ValueError."""
    header = header_of(head)
    if header is None or (line := head.index(b"\n") + 1) > HEADER_BYTES_MAX:
        raise ValueError("no header")
    if header.held is not None or (not header.url and (header.size or header.offset or header.hash)):
        raise ValueError("only agents write references")
    if line + header.tree > size or line + sum(header.items or ()) > max(size, header.size):
        raise ValueError("it is incomplete")
    if header.url and size != min(len(head), line + header.tree):
        raise ValueError("a reference has no data")
    return header


def _secret_in_tree(tree: bytes, search: SecretSearch, *, tagged: bool) -> str:
    """Return the name of a secret in a tree, or "". The tree is parsed only if its bytes contain one."""
    suspects = [
        secret.name for secret in search.secrets if secret.text and any(form in tree for form in secret.forms())
    ]
    if not suspects:
        return ""
    try:  # the tags have numbers and short texts of their own
        in_tags = secret_in(msgspec.json.decode(tree), search.without_short())
        return in_tags or secret_in(shown_value(tree, tagged=tagged), search)
    except ValueError, RecursionError:
        return suspects[0]
