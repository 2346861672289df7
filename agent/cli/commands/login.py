"""`prime login` and `prime logout`: single sign-on for people and CI jobs."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, BinaryIO, Final

import click

from agent.cli.common import REFUSED, TARGET, USAGE, fail, online
from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.connection.target import Target

JWT_BYTES_MAX: Final = 60_000


@click.command()
@click.option("--issuer", metavar="NAME", help="Provider in the access file. Needed only if there are several.")
@click.option("--paste", is_flag=True, help="Use a browser on another machine, and paste its code. Default over SSH.")
@click.option(
    "--port",
    type=click.IntRange(1, 65535),
    help="Callback port on 127.0.0.1. Default: the port in the issuer's redirects, or any free port.",
)
@click.option("--jwt-file", type=click.File("rb"), help="File containing a CI job's JWT, or - for stdin.")
@click.option("--print", "print_only", is_flag=True, help="Print the token for use in PRIME_TOKEN, without storing it.")
@online
def login(
    client: api.Client,
    issuer: str | None,
    port: int | None,
    jwt_file: BinaryIO | None,
    *,
    paste: bool,
    print_only: bool,
) -> None:
    """Sign in with SSO for twelve hours, or with a CI job's JWT for one hour.

    The token is stored in the context. If no context matches these agents, prime creates one named after their URL.
    """
    target = _trusted_target()
    if not print_only:
        _check_context(target)
    if jwt_file is not None and (issuer or port or paste):
        fail("expected either --jwt-file, or --issuer, --paste and --port", USAGE)
    if jwt_file is not None:
        new = client.post(("login", "jwt"), {"jwt": _read_jwt(jwt_file)})
    else:
        new = _with_browser(client, _issuer(client, issuer), port or 0, paste=paste or not (port or _has_browser()))
    if print_only:
        click.echo(new["token"])
    else:
        _store(target, new["token"])
    session = new["session"]
    until = f"{session['expires_at'][:19]}Z"
    formatting.note(f"signed in as {session['name']} until {until}, with {', '.join(session['grants'])}")
    if not print_only and (variable := next(filter(os.environ.get, ("PRIME_TOKEN", "PRIME_TOKEN_FILE")), None)):
        formatting.note(f"note: commands will use {variable} instead of this sign-in until you unset it")


@click.command()
@online
def logout(client: api.Client) -> None:
    """End your session on the cluster and this machine. You stay signed in to the provider."""
    from agent.security.token_file import SESSION_PREFIX

    target = _trusted_target()
    tokens = {token for token in (target.token, _stored(target)) if token.startswith(SESSION_PREFIX)}
    try:
        for token in tokens:
            client.post(("logout",), {"token": token})
    finally:  # also if no agent responds: the user may be leaving this machine
        if _stored(target):
            _store(target, "")
    click.echo("signed out" if tokens else "not signed in")


def _trusted_target() -> Target:
    """Return the command's agents. A project's files must not choose who gets a proof, nor where a user signs in."""
    target: Target = click.get_current_context().meta[TARGET]
    if target.withheld:
        fail(f"{target.hosts[0]} comes only from a project file; if you trust it, pass it with --host", USAGE)
    return target


def _check_context(target: Target) -> None:
    """Fail if the token would be stored with a context of other agents, which would then get it."""
    from agent.cli.connection import context_file

    context = context_file.read().by_name.get(target.context)
    if context is not None and not set(target.hosts) <= set(context.hosts):
        fail(f"context {target.context} and --host point to different agents; use only one of them", USAGE)


def _read_jwt(file: BinaryIO) -> str:
    data = file.read(JWT_BYTES_MAX + 1).strip()
    if data.count(b".") != 2 or len(data) > JWT_BYTES_MAX or not data.isascii():
        fail(f"--jwt-file: expected one JWT (three parts separated by dots), got {len(data)} bytes", USAGE)
    return data.decode()


def _issuer(client: api.Client, name: str | None) -> api.IssuerView:
    issuers = {one["name"]: one for one in client.get(("login",))["issuers"]}
    if not issuers:
        fail("this cluster has no SSO provider; use a token, or have an admin run `prime access apply`", REFUSED)
    if name not in issuers and (name or len(issuers) > 1):
        fail(f"expected --issuer with one of {', '.join(issuers)}", USAGE)
    return issuers[name or next(iter(issuers))]


def _has_browser() -> bool:
    from agent.cli.commands.open import has_display

    return bool(os.environ.get("BROWSER")) or (has_display() and not os.environ.get("SSH_CONNECTION"))


def _with_browser(client: api.Client, issuer: api.IssuerView, port: int, *, paste: bool) -> api.NewSession:
    """Have the user sign in at the provider, and return the new session."""
    from agent.cli.commands import login_redirect

    with (login_redirect.pasted if paste else login_redirect.received)(issuer["redirects"], port) as way:
        sent: api.ChallengeBody = {"issuer": issuer["name"], "redirect": way.redirect}
        challenge = client.post(("login", "challenge"), sent)
        if not challenge["url"].startswith(("https://", "http://")) or not challenge["url"].isprintable():
            fail(f"expected the provider's sign-in URL, got {challenge['url']!r}", REFUSED)
        formatting.note(f"Sign in at this address:\n\n  {challenge['url']}\n")
        sys.stderr.flush()
        response = way.wait(challenge["url"], challenge["state"])
    if "code" not in response:
        said = ": ".join(response[key] for key in ("error", "error_description") if key in response)
        fail(f"the provider rejected the sign-in: {said!r}", REFUSED)
    code = response["code"]
    iss = response.get("iss", "")
    return client.post(("login", "code"), {**sent, "code": code, "iss": iss, "verifier": challenge["verifier"]})


def _stored(target: Target) -> str:
    """Return the token of the sign-in that the target's context has, "" if there is none."""
    from agent.cli.connection import context_file

    context = context_file.read().by_name.get(target.context)
    return context.session if context is not None else ""


def _store(target: Target, token: str) -> None:
    """Keep the token of a sign-in with the target's context. "" removes it, and a context that only it needed."""
    from dataclasses import replace

    from agent.cli.connection import context_file
    from agent.errors import ConfigError

    try:
        with context_file.changing() as contexts:
            name = target.context or target.hosts[0]
            new = context_file.Context(tuple(target.hosts), ca=target.ca and os.path.realpath(target.ca))
            contexts.by_name[name] = replace(contexts.by_name.get(target.context, new), session=token)
            if not token and "://" in name and name != contexts.current:
                del contexts.by_name[name]
    except ConfigError as error:
        fail(f"{error}. Without a home directory, use `export PRIME_TOKEN=$(prime login --print ...)`", USAGE)
    if token and not target.context:
        formatting.note(f"added context {name}; `prime context use {name}` makes it the current one")
