"""The table of databases in docs/reference/sql.md."""

from __future__ import annotations

from agent.plugins.programs.sql.dialects import DIALECTS, OTHER, Dialect


def table(_now: str) -> str:
    head = ["| database | scheme | rollback | file execution | cancellation on stop |", "|---|---|---|---|---|"]
    return "\n".join([*head, *map(_row, (*DIALECTS, OTHER))])


def _row(dialect: Dialect) -> str:
    name = (
        dialect.name if dialect.tested == "real" or dialect is OTHER else f"{dialect.name} ({dialect.tested or 'read'})"
    )
    command = f", with `{dialect.command}`" if dialect.command else ""
    sent = ("by statement" if dialect.split else "as one script") + command
    return f"| {name} | {_listed(dialect.schemes)} | {_rollback(dialect)} | {sent} | {dialect.cancel.value} |"


def _rollback(dialect: Dialect) -> str:
    if not dialect.transactions:
        return "no" if dialect.transactions is False else "unknown"
    sure = f". Implicit commit: {_listed(dialect.commits)}" if dialect.commits else ""
    unsure = f". May commit: {_listed(dialect.may_commit)}" if dialect.may_commit else ""
    return f"yes{sure}{unsure}"


def _listed(words: tuple[str, ...]) -> str:
    return ", ".join(f"`{word}`" for word in words)
