"""`prime token`: API tokens."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from agent.cli import api
from agent.cli.api_choices import ROLES
from agent.cli.common import USAGE, exit_on, fail, format_option, list_format_option, online, show_applied
from agent.cli.lazy import LazyGroup
from agent.cli.option_types import duration_type
from agent.cli.terminal import formatting

FILE: Final = click.Path(dir_okay=False, path_type=Path)


@click.group(cls=LazyGroup)
def token() -> None:
    """Manage API tokens, which grant roles in the cluster, projects or namespaces.

    Viewers can read. Operators can also start and repair runs, and users can also change jobs and secrets. Admins can
    do everything.

    Commands read the token from PRIME_TOKEN, PRIME_TOKEN_FILE or the context (`prime context`).
    """


@token.command()
@click.argument("name")
@click.option("--role", type=click.Choice(ROLES), help="A cluster-wide role.")
@click.option(
    "--grant", "grants", multiple=True, metavar="ROLE@SCOPE", help="A role in PROJECT or PROJECT/NAMESPACE. Repeatable."
)
@click.option("--expires", type=duration_type(least_s=1), help="Lifetime, such as 90m or 30d. Default: unlimited.")
@click.option("--out", type=FILE, help="Write the token to a new file, mode 0600, instead of the terminal.")
@format_option
@online
def new(
    client: api.Client,
    name: str,
    role: api.Role | None,
    grants: tuple[str, ...],
    expires: float | None,
    out: Path | None,
) -> None:
    """Create a token. It is shown only once, because only a hash of it is stored."""
    if role is None and not grants:
        fail("a token requires --role ROLE or --grant ROLE@PROJECT/NAMESPACE", USAGE)
    sent: api.TokenBody = {"name": name, "role": role, "grants": grants, "expires_in": expires}
    if out is not None:
        _reserve(out)
    try:
        response = client.post(("tokens",), sent)
    except BaseException:
        if out is not None:
            out.unlink()
        raise
    show_applied(response)
    has = f"with {','.join(response['grants'])}" if grants else f"with role {role}"
    if out is not None:
        out.write_text(f"{response['token']}\n")
        formatting.note(f"wrote token {name} {has} to {out}")
        return
    if not formatting.wants_document():
        formatting.note(f"created token {name} {has}; it will not be shown again:")
    formatting.output(response, response["token"])


@token.command("list")
@list_format_option
@online
def list_tokens(client: api.Client) -> None:
    """List all tokens by name. Only the last characters of a token are shown."""
    formatting.output(client.get(("tokens",)), _show_tokens)


def _show_tokens(response: api.TokensAnswer) -> None:
    rows = [
        (
            token["name"],
            token["role"],
            f"...{token['last']}",
            token["created_at"],
            token["created_by"],
            "expired" if token["expired"] else token["expires_at"],
            ",".join(token["grants"]),
        )
        for token in response["tokens"]
    ]
    formatting.table(["TOKEN", "ROLE", "ENDS IN", "CREATED", "BY", "UNTIL", "GRANTS"], rows)


@token.command()
@click.argument("name")
@online
def delete(client: api.Client, name: str) -> None:
    """Delete a token, revoking its access."""
    client.delete(("tokens", name))
    click.echo(f"deleted {name}")


@token.command()
@click.option("--out", required=True, type=FILE, help="New file; must not exist yet.")
def bootstrap(out: Path) -> None:
    """Create the file for --bootstrap-token. Copy it to all hosts, mode 0600.

    The token grants the admin role while the cluster has no valid admin token.
    """
    from agent.service.auth.tokens import new_token

    _write(out, new_token())
    click.echo(f"{out}: created; copy it to every host, mode 0600, and start the agents with --bootstrap-token {out}")
    click.echo(f"then: PRIME_TOKEN_FILE={out} prime token new NAME --role admin")


def _reserve(out: Path) -> None:
    """Create the file before the token. A token that cannot be stored is lost, and may have been the only way in."""
    try:
        out.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        fail(f"cannot create the folder {out.parent}: {error.strerror}", USAGE)
    _write(out, "")


def _write(out: Path, text: str) -> None:
    from agent.errors import ConfigError
    from agent.security import token_file

    with exit_on(ConfigError):
        token_file.create(out, text)
