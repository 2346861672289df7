"""The command that stores the access file (docs/teams.md#policies)."""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers.catalog import record_change
from agent.runtable.handlers.effect import Effect
from agent.runtable.handlers.sessions import end_untrusted
from agent.runtable.rows.access_rows import client_secret_key
from agent.runtable.table import Table


def put_access(table: Table, cmd: c.PutAccess) -> Effect:
    """Replace the access file, even in a full table: an admin must be able to limit the team that has filled it."""
    rows = table.rows
    old = table.rows.access
    if cmd.access.revision != old.revision:
        return Effect("stale")
    wanted = {name for name, issuer in cmd.access.issuers.items() if issuer.client_secret}
    stored = {name for name, issuer in old.issuers.items() if issuer.client_secret}
    if not cmd.client_secrets.keys() <= wanted <= stored | cmd.client_secrets.keys():
        return Effect("invalid")
    for name in sorted(stored - wanted):
        rows.secrets.pop(client_secret_key(name), None)
        table.size(f"secret/{client_secret_key(name)}", None)
    for name, secret in cmd.client_secrets.items():
        rows.secrets[client_secret_key(name)] = secret
        table.size(f"secret/{client_secret_key(name)}", secret)
    table.put_access(replace(cmd.access, revision=old.revision + 1))
    end_untrusted(rows, old)
    record_change(table, cmd.by, cmd.what)
    return Effect("ok")
