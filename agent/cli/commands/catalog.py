"""`prime project`, `prime plugin` and `prime secret`."""

from __future__ import annotations

import sys
from collections.abc import Collection
from pathlib import Path
from typing import IO, Final

import click

from agent.cli import api
from agent.cli.common import (
    RUN_FAILED,
    USAGE,
    count,
    exit_on,
    fail,
    format_option,
    list_format_option,
    listed,
    online,
    open_folder,
    project_name,
    project_option,
    refused,
    show_applied,
)
from agent.cli.connection.own_namespaces import own_namespaces
from agent.cli.lazy import LazyGroup
from agent.cli.project.apply import apply_project
from agent.cli.project.environment import applying_options, refuse_other, switches
from agent.cli.project.project_settings import applied_settings
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from agent.client.errors import ClientError, Refused
from agent.util.encoding import NotUtf8, utf8_text
from agent.util.text import file_text

PATH: Final = click.Path(exists=True, path_type=Path)
NAME_RULE: Final = "at most 100 letters, digits and '_', not starting with a digit"


@click.group(cls=LazyGroup)
def project() -> None:
    """Projects: variables, presets, namespaces."""


@project.command("list")
@list_format_option
@online
def list_projects(client: api.Client) -> None:
    """List projects."""
    formatting.output(client.get(("projects",)), _show_projects)


def _show_projects(response: api.ProjectsView) -> None:
    formatting.table(
        ["PROJECT", "NAMESPACES", "VARIABLES"],
        [
            (project["name"], ",".join(project["namespaces"]) or None, len(project["variables"]))
            for project in response["projects"]
        ],
    )


@project.command()
@project_option
@format_option
@online
def show(client: api.Client, project: str | None) -> None:
    """Show the variables of an applied project and its namespaces."""
    formatting.output(client.get(("projects", project_name(project))), _show_project)


def _show_project(response: api.ProjectView) -> None:
    environment = response["environment"]
    click.echo(f"project {response['name']}" + (f", environment {environment}" if environment else ""))
    rows: list[tuple[str, str | None, str | None]] = []
    scopes: dict[str, api.ProjectView | api.NamespaceBody] = {"": response, **response["namespaces"]}
    for name, scope in scopes.items():  # templates read both; variables take precedence
        values = {**scope["config"], **scope["variables"]}
        rows += [(name, key, value) for key, value in values.items()] or ([(name, None, None)] if name else [])
    formatting.table(["NAMESPACE", "VARIABLE", "VALUE"], rows)


@project.command("apply")
@click.argument("where", required=False, default=".", type=PATH, metavar="[PATH]")
@applying_options
@format_option
@online
def apply_project_command(client: api.Client, where: Path) -> None:
    """Apply the project file: its variables, presets and namespaces."""
    folder = open_folder(where)
    name = folder.valid_project.name
    own = own_namespaces(client, name)
    settings = apply_project(client, folder, own, switch=switches())
    what = f"project {name}" if own is None else f"the settings of your namespaces in project {name}"
    formatting.output({"project": name, "settings": settings}, f"applied {what}")


@click.group(cls=LazyGroup)
def plugin() -> None:
    """Plugins for tasks and hooks."""


@plugin.command("apply")
@click.argument("where", required=False, default=".", type=PATH, metavar="[PATH]")
@applying_options
@format_option
@online
def apply_plugins(client: api.Client, where: Path) -> None:
    """Apply only the project's plugins, from plugins/*.yaml next to the project file."""
    from agent.project.layout import PLUGINS

    folder = open_folder(where)
    selected = folder.name(where) if where.is_file() and where.name != folder.project_file else None
    plugins = [(file, text) for file, text in folder.plugin_files if selected in (None, file)]
    if not plugins:
        fail(f"{where} contains no plugins: expected *.yaml files in {folder.root / PLUGINS}", USAGE)
    before = applied_settings(client, folder, consistent=True)
    refuse_other(before, folder, None, switch=switches())
    settings = apply_project(client, folder) if before is None else []
    body: api.PluginsBody = {"plugins": [{"path": file, "yaml": text} for file, text in plugins]}
    response = client.post(("projects", folder.valid_project.name, "plugins"), body)
    show_applied(response, folder)
    names = response["names"]
    formatting.output(
        {"project": folder.valid_project.name, "plugins": names, "settings": settings},
        f"applied {count(len(names), 'plugin')} to project {folder.valid_project.name}: {listed(names)}",
    )


@plugin.command("add")
@click.argument("name")
@click.option("--as", "new_name", metavar="NAME", help="Name of the copy. Default: the original name.")
@format_option
def add_plugin(name: str, new_name: str | None) -> None:
    """Copy a built-in plugin (python, sql, dbt) into plugins/ to customize it.

    Built-in plugins work without being copied. Existing files are never overwritten.
    """
    from agent.cli.project.plugin_files import copy_shipped

    folder = open_folder()
    new_name = name if new_name is None else new_name
    files = [folder.shown(folder.name(path)) for path in copy_shipped(folder, name, new_name)]
    lines = [*(f"created {file}" for file in files), "after your changes, run `prime job apply`"]
    formatting.output({"plugin": new_name, "files": files}, "\n".join(lines))


@plugin.command("list")
@project_option
@list_format_option
@online
def list_plugins(client: api.Client, project: str | None) -> None:
    """List the plugins available to the project."""
    formatting.output(client.get(("projects", project_name(project), "plugins")), _show_plugins)


def _show_plugins(response: api.PluginsView) -> None:
    rows = [
        (
            plugin["name"],
            plugin["kind"],
            plugin["hook_type"] if plugin["kind"] != "task" else None,
            plugin["executor"] or None,
            plugin["image"] or None,
            "built in" if plugin["built_in"] else "shipped" if plugin["shipped"] else "project",
            plugin["description"],
        )
        for plugin in response["plugins"]
    ]
    formatting.table(["NAME", "KIND", "HOOK", "EXECUTOR", "IMAGE", "SOURCE", "DESCRIPTION"], rows)


@click.group(cls=LazyGroup)
def secret() -> None:
    """Secrets for templates (.secret.NAME). Their values are never shown."""


@secret.command("set")
@click.argument("name")
@click.argument("typed", nargs=-1, metavar="")
@click.option("--file", type=click.File("rb"), help="Read the value from a file, or - for stdin.")
@click.option("--namespace", default="", help="Restrict to this namespace.")
@project_option
@online
def set_secret(
    client: api.Client, name: str, typed: tuple[str, ...], file: IO[bytes] | None, namespace: str, project: str | None
) -> None:
    """Set a secret from a prompt, stdin or --file. Values are not passed as arguments, which other users can see."""
    from agent.runtable.rows.catalog_rows import SECRET_NAME

    is_valid = SECRET_NAME.fullmatch(name) is not None  # an invalid name may contain the value, so it is never shown
    command = f"{click.get_current_context().command_path} {name if is_valid else 'NAME'}"
    if typed:
        fail(f"other users can see arguments: pipe the value in with `{command} < FILE`, or enter it when asked", USAGE)
    if not is_valid:
        cure = f"give only the name, and enter the value when asked or pipe it in: `{command} < FILE`"
        refused(Refused(422, "invalid_name", f"invalid secret name: expected {NAME_RULE}; {cure}"))
    if file is None and sys.stdin.isatty():
        value = click.prompt("value", default="", show_default=False, hide_input=True, confirmation_prompt=True)
        got_nothing = False
    else:
        data = file.read() if file is not None else sys.stdin.buffer.read()
        value = _text(data)
        got_nothing = file is None and not data  # as from a command that has failed
    project = project_name(project)
    _create_if_missing(client, project, namespace)
    if got_nothing and _is_stored(client, project, namespace, name):
        hint = f"to replace it with an empty value, run `{command} --file /dev/null`"
        fail(f"stdin is empty, so {name} keeps its value", USAGE, hint=hint)
    client.put(("projects", project, "secrets", name), {"value": value, "namespace": namespace})
    click.echo(f"set {name} in {project}{'/' + namespace if namespace else ''}{'' if value else ' to an empty value'}")
    _note_short_secret(name, value.strip())
    secrets = client.get(("projects", project, "secrets"))
    if any((row["name"], row["namespace"]) == (name, namespace) for row in secrets["external"]):
        formatting.note(f"note: agents read {name} from `secret-sources`, which overrides this value")
    for row in secrets["secrets"]:
        if row["namespace"] == namespace and row["name"] != name and row["name"].upper() == name.upper():
            formatting.note(
                f"note: {row['name']} is a separate secret, which `.secret.{row['name']}` reads; "
                f"remove the one that you no longer need: prime secret delete {row['name']}"
            )


def _is_stored(client: api.Client, project: str, namespace: str, name: str) -> bool:
    secrets = client.get(("projects", project, "secrets"))["secrets"]
    return any((row["name"], row["namespace"]) == (name, namespace) for row in secrets)


def _note_short_secret(name: str, value: str) -> None:
    from agent.jobspec.secret_search import SHORT_SECRET, matches_in_words

    if len(value) >= SHORT_SECRET and not matches_in_words(name, value):
        formatting.note(
            f"note: {name} is short, so outputs that contain it inside a longer word or number are stored and shown; "
            f"if it is a credential, name it {name}_SECRET"
        )


def _create_if_missing(client: api.Client, project: str, namespace: str) -> None:
    """Create the project of a first secret, with a note: its name may be mistyped."""
    from agent.jobspec.yaml_document import nearest

    existing = {row["name"] for row in client.get(("projects",))["projects"]}
    if project not in existing:
        if namespace and own_namespaces(client, project) is not None:
            client.put(("projects", project, "namespaces", namespace), {})
        else:
            client.put(("projects", project), {})
        formatting.note(f"note: project {project!r} did not exist, so it was created{nearest(project, existing)}")


@secret.command("import")
@click.argument("file", required=False, default=".env", type=click.File("rb"))
@click.option("--skip-empty", is_flag=True, help="Skip the empty values in a .env file.")
@click.option("--namespace", default="", help="Restrict to this namespace.")
@project_option
@online
def import_secrets(
    client: api.Client, file: IO[bytes], namespace: str, project: str | None, *, skip_empty: bool
) -> None:
    """Import secrets from a .env file, or an Airflow capture or export. Use - for stdin.

    A .env file contains NAME=VALUE lines. ${NAME} expands to an earlier line's value, except in single quotes.
    Connection and Variable exports can be JSON or YAML, including Astronomer's airflow_settings.yaml. Importing a
    capture or Airflow's compose file also sets the secrets named by `prime init`. Nothing is imported from an invalid
    file, except that a capture's unusable values are skipped individually, with exit code 1.
    """
    values, keys, left_out = _read_file(file, skip_empty=skip_empty)
    project = project_name(project)
    _create_if_missing(client, project, namespace)
    for number, (name, value) in enumerate(values.items()):
        try:
            body: api.SecretBody = {"value": value, "namespace": namespace, "key": keys.get(name, "")}
            client.put(("projects", project, "secrets", name), body)
        except ClientError:
            formatting.note(f"only {number} of {len(values)} secrets were set; repeat the import to set the rest")
            raise
    place = f"{project}{'/' + namespace if namespace else ''}"
    click.echo(f"set {count(len(values), 'secret')} in {place}: {listed(list(values)) or 'none'}")
    if keys and not namespace:
        _resolve_overrides(client, project, values)
    if left_out:
        fail(f"skipped {count(left_out, 'value')}; fix the errors in Airflow and capture again", RUN_FAILED)


def _resolve_overrides(client: api.Client, project: str, names: Collection[str]) -> None:
    """Delete the values with which trial runs have overridden some imported secrets, and warn of other overrides."""
    for row in client.get(("projects", project, "secrets"))["secrets"]:
        if not row["namespace"] or row["name"] not in names:
            continue
        if row.get("of_trial"):
            client.delete(("projects", project, "secrets", row["name"]), namespace=row["namespace"])
            click.echo(f"replaced the value of {row['name']} that a trial run had set in {row['namespace']}")
        else:
            formatting.note(
                f"warning: namespace {row['namespace']} overrides {row['name']} with a value from {row['updated_at']}, "
                "which its jobs continue to use. Keep that value if your DAGs already run on prime, because a task may "
                "have saved a newer position in it. Otherwise discard it with "
                f"`prime secret delete {row['name']} --namespace {row['namespace']}`"
            )


def secrets_in(file: IO[bytes]) -> dict[str, str]:
    """Return the secrets in a file of any kind that can be imported. Exits with code 2 if it has an error."""
    return _read_file(file)[0]


def _read_file(file: IO[bytes], *, skip_empty: bool = False) -> tuple[dict[str, str], dict[str, str], int]:
    """Return the secrets in a file, the keys of Airflow's Variables and Connections, and how many are left out."""
    from agent.project.capture_marks import is_capture

    data = file.read()
    name = str(getattr(file, "name", "<stdin>"))
    if is_capture(data) or name.endswith(".capture"):
        return _read_capture(data, name)
    with exit_on(NotUtf8):
        text = utf8_text(data, name)
    is_export = name.lower().endswith((".json", ".yaml", ".yml")) or text.lstrip().startswith(("{", "["))
    values, keys = _read_export(text, name) if is_export else (_read_env(text, name, skip_empty=skip_empty), {})
    return values, keys, 0


def _read_capture(data: bytes, file: str) -> tuple[dict[str, str], dict[str, str], int]:
    """Return what `_read_file` does for a capture. It cannot be edited, so a bad value does not stop the rest."""
    from agent.cli.project.captures import capture_in
    from agent.project.airflow.capture.values import secrets_of

    secrets = secrets_of(capture_in(data, Path(file)))
    for line in secrets.refused:
        formatting.note(plain(f"{file}: {line}"))
    _note_visible(secrets.values)
    return secrets.values, secrets.keys, len(secrets.refused)


def _note_visible(values: dict[str, str]) -> None:
    from agent.jobspec.guarded_secrets import is_sensitive

    if shown := [name for name, value in values.items() if not is_sensitive(name, value)]:
        formatting.note(
            f"note: as in Airflow, logs and XCom values can show Variables that do not look sensitive: {listed(shown)}"
        )


def _read_export(text: str, file: str) -> tuple[dict[str, str], dict[str, str]]:
    """Return the secrets and keys of an export or a compose file. Exits with code 2 if an agent would refuse one."""
    from agent.project.airflow.secrets import HasPools, exported_keys, read_export
    from agent.project.airflow.setups import compose_secrets, is_compose_file
    from agent.project.layout import find_folder

    path = Path(file).resolve()
    is_compose = is_compose_file(path.name, text)
    try:
        if is_compose:
            root = find_folder(path.parent) or path.parent
            values, problems, notes = compose_secrets(root, path.relative_to(root).as_posix())
        else:
            values, problems, notes = read_export(text)
    except HasPools as error:
        for line in error.lines:
            formatting.note(plain(line))
        fail(f"nothing was set: {file} {error}", USAGE)
    for line in (*problems, *notes):
        formatting.note(plain(f"{file}: {line}"))
    if problems:
        fail(f"nothing was set: {count(len(problems), 'error')}", USAGE)
    _note_visible(values)
    return values, {} if is_compose else exported_keys(text)


def _read_env(text: str, file: str, *, skip_empty: bool) -> dict[str, str]:
    """Return the variables of a .env file. Exits with code 2 if an agent would refuse one. Values are never shown."""
    from agent.cli.project.env_file import read_env

    values, problems = read_env(text)
    for line, problem in problems:
        formatting.note(f"{file}:{line}: {problem}")
    if problems:
        fail(f"nothing was set: {count(len(problems), 'error')}", USAGE)
    if not values:
        fail(f"{file} has no secrets: expected lines such as NAME=VALUE", USAGE)
    skipped = [name for name, value in values.items() if skip_empty and not value]
    if skipped:
        formatting.note(f"skipped {count(len(skipped), 'empty value')}: {listed(skipped)}")
    return {name: value for name, value in values.items() if name not in skipped}


def _text(data: bytes) -> str:
    """Return the secret in a file."""
    try:
        return file_text(data)
    except UnicodeDecodeError:
        fail("expected a secret in UTF-8; convert binary data first, for example with base64", USAGE)


@secret.command("list")
@project_option
@list_format_option
@online
def list_secrets(client: api.Client, project: str | None) -> None:
    """List secret names."""
    formatting.output(client.get(("projects", project_name(project), "secrets")), _show_secrets)


def _show_secrets(response: api.SecretsView) -> None:
    rows: list[tuple[str | None, ...]] = [
        *((one["name"], one["namespace"] or None, one["updated_at"], "prime") for one in response["secrets"]),
        *((one["name"], one["namespace"] or None, None, one["source"]) for one in response["external"]),
    ]
    formatting.table(["NAME", "NAMESPACE", "UPDATED", "SOURCE"], rows)


@secret.command("delete")
@click.argument("name")
@click.option("--namespace", default="", help="The secret's namespace. Default: the whole project.")
@project_option
@online
def delete_secret(client: api.Client, name: str, namespace: str, project: str | None) -> None:
    """Delete a secret."""
    url: Final = ("projects", project_name(project), "secrets")
    try:
        client.delete((*url, name), namespace=namespace)
    except Refused as error:
        if error.code != "unknown_secret":
            raise
        refused(Refused(error.status, error.code, error.detail + _near(name, client.get(url)["secrets"], namespace)))
    click.echo(f"deleted {name}")


def _near(name: str, secrets: list[api.SecretView], namespace: str) -> str:
    """Return a suggestion: the places that have a secret of this name, else the nearest name."""
    from agent.jobspec.yaml_document import nearest

    namespaces = [secret["namespace"] for secret in secrets if secret["name"] == name]
    if namespaces:
        options = (
            f"with --namespace {namespace_name}" if namespace_name else "without --namespace"
            for namespace_name in namespaces
        )
        return f"; to delete another secret with this name, retry {' or '.join(options)}"
    return nearest(name, [secret["name"] for secret in secrets if secret["namespace"] == namespace])
