"""Plugins: they define what runs for a task or a hook.

Two forms of `optimus-plugin-*.yaml` are read into one `Plugin`. The older one has `plugintype`, `image`, `hooktype`,
`dependson`, and lists of `name` and `value`. The newer one has `plugin_versions` and `default_config`. It does not say
whether a plugin is for tasks or hooks, so such a plugin can be used for both.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from hashlib import sha256
from typing import Final

from msgspec import UNSET, UnsetType

from agent.jobspec.errors import PluginError, Problem, Severity
from agent.jobspec.files import asset_parsers
from agent.jobspec.files.asset_parsers import AssetParser, read_asset_parsers
from agent.jobspec.files.instance import INSTANCE_EXPECTED, INSTANCE_NAME, read_executor
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.files.plugin_programs import SEPARATOR, read_programs
from agent.jobspec.jobspec import HookType
from agent.jobspec.limits import argument_problem, asset_problems
from agent.jobspec.yaml_document import NULL_WORDS, MappingNode, Problems, Scalar, compose, nearest, shorten

DEFAULT: Final = "default"
"""The version of a job that names none. Other versions inherit its values for missing keys."""

_PROMPTS = "has no effect; prime does not prompt for input"
_NOTES: Final = {
    "apiversion": "has no effect; every plugin is read the same way",
    "pluginmods": "has no effect; use asset_parsers and destination_urn_template to infer upstream jobs",
    "questions": _PROMPTS,
    "secretpath": "has no effect; use .secret.NAME in a config value to read a secret",
}
_HOOK_TYPES = "pre, post or fail"
_CONFIG_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_ORIGINS: Final = {  # the first program of each shipped plugin
    "programs/python_start.py": "python",
    "programs/airflow/start.py": "airflow",
    "programs/sql/start.py": "sql",
    "programs/dbt/start.py": "dbt",
}


class PluginKind(StrEnum):
    """What a plugin can be used for."""

    TASK = "task"
    HOOK = "hook"
    ANY = "any"


class _DeclaredKind(StrEnum):
    TASK = "task"
    HOOK = "hook"


@dataclass(frozen=True, slots=True, kw_only=True)
class Entrypoint:
    """A script and the shell that runs it, with `-c`."""

    shell: str = "/bin/sh"
    script: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class PluginVersion:
    """What one version of a plugin runs. Without a script the image's own entrypoint is used."""

    image: str = ""
    tag: str = ""
    entrypoint: Entrypoint = field(default_factory=Entrypoint)


@dataclass(frozen=True, slots=True, kw_only=True)
class Plugin:
    """A plugin of either form.

    Attributes:
        hook_type: when it runs as a hook.
        depends_on: hooks that run before it.
        command: what the process executor runs instead of an image.
        destination_urn_template: the name of the resource that a task writes.
        asset_parsers: where the queries of a task are, from which its upstreams are inferred.
        image_key: the config value that names the image, in place of the version's; "" = none.
        script_key: the config value from which a built-in plugin takes its script; "" for others.
        programs: {path: hash of the blob} of the files that each of its instances gets, see `plugin_programs`.
        sources: the content of the programs, by hash. A bundle leaves it out.
    """

    name: str
    description: str = ""
    kind: PluginKind = PluginKind.ANY
    hook_type: HookType = HookType.POST
    versions: dict[str, PluginVersion] = field(default_factory=dict)
    default_version: str = DEFAULT
    depends_on: tuple[str, ...] = ()
    default_config: dict[str, str] = field(default_factory=dict)
    default_assets: dict[str, str] = field(default_factory=dict)
    executor: str = ""
    command: tuple[str, ...] = ()
    destination_urn_template: str = ""
    asset_parsers: tuple[AssetParser, ...] = ()
    image_key: str = ""
    script_key: str = ""
    programs: dict[str, str] | UnsetType = UNSET  # UNSET is not encoded, so other bundles keep their hashes
    sources: dict[str, str] | UnsetType = field(default=UNSET, repr=False)

    @property
    def origin(self) -> str:
        """The name of the shipped plugin whose programs it runs, also as a copy with another name; "" = none."""
        if not self.programs:
            return ""
        return next((name for path, name in _ORIGINS.items() if path in self.programs), "")

    @property
    def is_primes(self) -> bool:
        """Whether it is built in, shipped or a copy of a shipped plugin, so that prime knows what it does."""
        return bool(self.origin) or self.name in BUILTIN

    @property
    def is_shell(self) -> bool:
        """Whether it is the built-in `shell`, which a project can replace with a plugin of its own."""
        return (self.name, self.script_key) == (SHELL.name, SHELL.script_key)

    def version(self, name: str = "") -> PluginVersion:
        """Return a version; "" or `default` mean the default one. Raises PluginError for an unknown one."""
        requested = self.default_version if name in ("", DEFAULT) else name
        if requested not in self.versions:
            raise PluginError(f"plugin {self.name} has no version {requested!r}{nearest(requested, self.versions)}")
        return self.versions[requested]

    def image(self, version: str = "", config: Mapping[str, str] | None = None) -> str:
        """Return the image to run, with its tag.

        Args:
            version: "" = the default one.
            config: the instance's rendered config, for plugins with an `image_key`.

        Raises:
            PluginError: the version is unknown, or no image is named.
        """
        found = self.version(version)
        if self.image_key and (image := (config or {}).get(self.image_key, "").strip()):
            return image
        if self.image_key and not found.image:
            raise PluginError(f"plugin {self.name} runs the image that the config {self.image_key} names: set it")
        if not found.image:
            raise PluginError(f"plugin {self.name} names no image; add one, or run it with the executor process")
        return f"{found.image}:{found.tag}" if found.tag else found.image

    def entrypoint(self, version: str = "", config: Mapping[str, str] | None = None) -> Entrypoint | None:
        """Return the script to run, or None for the image's own entrypoint.

        Arguments and errors are those of `image`. A plugin that takes its image from the job runs a script only if the
        config has one.
        """
        found = self.version(version).entrypoint
        if self.image_key and self.script_key and not (config or {}).get(self.script_key, "").strip():
            return None
        return found if found.script else None


SCRIPT_ASSET: Final = "script.sh"


def script_asset(names: Iterable[str]) -> str | None:
    """Return the asset that the plugin `shell` runs: `script.sh`, else the only `*.sh` at the top, else None."""
    scripts = [name for name in names if name.endswith(".sh") and "/" not in name]
    if SCRIPT_ASSET in scripts:
        return SCRIPT_ASSET
    return scripts[0] if len(scripts) == 1 else None


# Bundles store these scripts. `launch.launch` runs its own in their place.
_SHELL_SCRIPT = f"""\
if [ -n "${{SCRIPT:-}}" ]; then exec /bin/sh -c "$SCRIPT"; fi
if [ -f "$JOB_DIR/in/{SCRIPT_ASSET}" ]; then exec /bin/sh "$JOB_DIR/in/{SCRIPT_ASSET}"; fi
set -- "$JOB_DIR"/in/*.sh
if [ ! -f "$1" ]; then echo "nothing to run: SCRIPT is empty, and the job has no asset {SCRIPT_ASSET}" >&2; exit 2; fi
exec /bin/sh "$1"
"""
_COMMAND_SCRIPT = 'exec /bin/sh -c "$COMMAND"'

SHELL: Final = Plugin(
    name="shell",
    description="Runs the config SCRIPT, or the asset script.sh, on the agent's host",
    versions={DEFAULT: PluginVersion(entrypoint=Entrypoint(script=_SHELL_SCRIPT))},
    executor="process",
    command=("/bin/sh", "-c", _SHELL_SCRIPT),
    script_key="SCRIPT",
)
CONTAINER: Final = Plugin(
    name="container",
    description="Runs the config COMMAND, or what the image runs by itself, in the image that the config IMAGE names",
    versions={DEFAULT: PluginVersion(entrypoint=Entrypoint(script=_COMMAND_SCRIPT))},
    executor="docker",
    image_key="IMAGE",
    script_key="COMMAND",
)
BUILTIN: Final[Mapping[str, Plugin]] = {plugin.name: plugin for plugin in (SHELL, CONTAINER)}
"""The built-in plugins, which need no file."""


def parse_plugin(text: str, file: str, *, is_applied: bool = False) -> tuple[Plugin | None, tuple[Problem, ...]]:
    """Parse a plugin of either form. Return the plugin and all problems; raises nothing.

    The plugin is None exactly if there is an error.

    Args:
        text: the content of the YAML file, with its programs (`plugin_programs.with_programs`).
        file: the file name in problems.
        is_applied: it passed the checks of the release that stored it, so it is returned even if today's find errors.
    """
    problems = Problems()
    text, _, appended = text.partition(SEPARATOR)
    reader = Reader.of_document(compose(text, file, problems), file, Reading(problems, _NOTES))
    plugin = read_plugin(reader, appended)
    parsers, ignored = read_asset_parsers(reader.find(asset_parsers.KEY))
    reader.close()
    problems.extend(ignored)
    is_usable = is_applied or not problems.refused
    return replace(plugin, asset_parsers=parsers) if is_usable else None, problems.listed()


def read_plugin(reader: Reader, appended: str = "") -> Plugin:
    """Read the keys of a plugin, except `asset_parsers`. appended: the text with its programs."""
    name = reader.required("name", INSTANCE_EXPECTED, pattern=INSTANCE_NAME)
    if name in BUILTIN:
        reader.problem("name", f"{name} is a built-in plugin; choose another name")
    newer = reader.has("plugin_versions")
    for key in _NOTES:
        reader.find(key)
    executor = read_executor(reader)
    command = _command(reader)
    versions, default_version = _newer_versions(reader) if newer else _older_version(reader)
    sources = read_programs(reader, name, appended)
    programs = {path: sha256(text.encode()).hexdigest() for path, text in sources.items()}
    plugin = Plugin(
        name=name,
        description=reader.string("description", ""),
        kind=_kind(reader, newer=newer),
        hook_type=_hook_type(reader),
        versions=versions,
        default_version=default_version,
        depends_on=reader.strings("dependson"),
        default_config=_pairs(reader, "default_config" if newer else "defaultconfig"),
        default_assets=_pairs(reader, "default_assets" if newer else "defaultassets"),
        executor=executor,
        command=command,
        destination_urn_template=reader.string("destination_urn_template", ""),
        image_key=reader.string("image_config", "", pattern=_CONFIG_NAME, expected="a config key"),
        programs=programs or UNSET,
        sources={programs[path]: text for path, text in sources.items()} or UNSET,
    )
    _check_runnable(reader, plugin, newer=newer)
    _check_limits(reader, plugin, newer=newer)
    return plugin


def _kind(reader: Reader, *, newer: bool) -> PluginKind:
    declared = reader.choice("plugintype", _DeclaredKind, None)
    if not newer and not reader.has("plugintype"):
        reader.missing("plugintype", "expected `task` or `hook`")
    return PluginKind(declared.value) if declared else PluginKind.ANY


def _hook_type(reader: Reader) -> HookType:
    if reader.is_blank("hooktype"):  # as in plugins for tasks
        return HookType.POST
    hook_type = reader.choice("hooktype", HookType, HookType.POST)
    if hook_type in (HookType.SETUP, HookType.TEARDOWN):
        reader.problem("hooktype", f"expected {_HOOK_TYPES}; set `setup` or `teardown` on the job's hook instead")
    return hook_type


def _older_version(reader: Reader) -> tuple[dict[str, PluginVersion], str]:
    name = reader.string("pluginversion", DEFAULT)
    reader.find("version")  # of the format; the newer form has it, and it does no harm here
    entrypoint = _entrypoint(reader, Entrypoint())
    version = PluginVersion(image=reader.string("image", ""), tag=reader.string("tag", ""), entrypoint=entrypoint)
    return {name: version}, name


def _newer_versions(reader: Reader) -> tuple[dict[str, PluginVersion], str]:
    reader.integer("version", 1)
    readers = dict(reader.named("plugin_versions"))
    # The default comes first, because the others inherit its values.
    base = _version(readers[DEFAULT], PluginVersion()) if DEFAULT in readers else PluginVersion()
    versions = {name: base if name == DEFAULT else _version(item, base) for name, item in readers.items()}
    if DEFAULT not in versions and len(versions) != 1:
        reader.problem("plugin_versions", f"a version named {DEFAULT!r} is required{nearest(DEFAULT, versions)}")
    return versions, DEFAULT if DEFAULT in versions else next(iter(versions), DEFAULT)


def _version(reader: Reader, base: PluginVersion) -> PluginVersion:
    version = PluginVersion(
        image=reader.string("image", base.image),
        tag=reader.string("tag", base.tag),
        entrypoint=_entrypoint(reader, base.entrypoint),
    )
    reader.close()
    return version


def _entrypoint(owner: Reader, base: Entrypoint) -> Entrypoint:
    node = owner.find("entrypoint")
    if isinstance(node, Scalar):
        entrypoint = Entrypoint(shell=base.shell, script=node.text)
    else:
        reader = owner.child("entrypoint")
        entrypoint = Entrypoint(shell=reader.string("shell", base.shell), script=reader.string("script", base.script))
        reader.close()
    if node is not None:
        _check_interpreter(
            owner, "entrypoint", entrypoint, "set the interpreter, as in `entrypoint: {shell: /bin/bash, script: ...}`"
        )
    return entrypoint


def _check_interpreter(reader: Reader, key: str, entrypoint: Entrypoint, remedy: str) -> None:
    """Warn about a line with `#!` that asks for more than the shell that runs the script: it is only a comment."""
    line = entrypoint.script.lstrip().partition("\n")[0]
    words = [word.rpartition("/")[2] for word in line.removeprefix("#!").split()]
    shell = entrypoint.shell.rpartition("/")[2]
    if line.startswith("#!") and words not in ([shell], ["env", shell]):
        message = f"the line {shorten(line)} has no effect, because {entrypoint.shell} runs the script; {remedy}"
        reader.problem(key, message, Severity.WARNING)


def _command(reader: Reader) -> tuple[str, ...]:
    """Return the command of the process executor: a list of arguments, or one line for the shell."""
    node = reader.find("command")
    if isinstance(node, Scalar):
        remedy = "set the interpreter, as in `command: [/bin/bash, -c, ...]`"
        _check_interpreter(reader, "command", Entrypoint(script=node.text), remedy)
        return ("/bin/sh", "-c", node.text)
    return reader.strings("command")


def _pairs(reader: Reader, key: str) -> dict[str, str]:
    """Return names and values, written as a mapping or as a list of `name` and `value`."""
    if isinstance(reader.find(key), MappingNode):
        return reader.string_map(key, empty=NULL_WORDS)
    pairs: dict[str, str] = {}
    for item in reader.children(key):
        name = item.required("name", "the entry's name")
        if name in pairs:
            item.problem("name", f"{name} is defined twice")
        pairs[name] = item.string("value", "")
        item.close()
    return pairs


def _check_runnable(reader: Reader, plugin: Plugin, *, newer: bool) -> None:
    if plugin.executor == "process":
        runnable = plugin.command or all(version.entrypoint.script for version in plugin.versions.values())
        if not runnable:
            reader.missing("command", "the process executor requires a command or an entrypoint script")
    elif plugin.executor in ("", "docker", "kubernetes"):
        for name, version in plugin.versions.items():
            if not version.image and not plugin.image_key:
                reader.missing(f"plugin_versions.{name}.image" if newer else "image", "the image to run is required")


def _check_limits(reader: Reader, plugin: Plugin, *, newer: bool) -> None:
    """Report values with which no attempt could start, and assets that cannot be in an attempt's folder."""
    config, versions = ("default_config", "plugin_versions") if newer else ("defaultconfig", "entrypoint")
    for wrong in asset_problems(plugin.default_assets):
        reader.problem("default_assets" if newer else "defaultassets", wrong)
    for name, text in plugin.default_config.items():
        if "{{" not in text and (message := argument_problem(text.strip(), name)) is not None:
            reader.problem(config, f"{name}: {message}")
    scripts = [
        text for version in plugin.versions.values() for text in (version.entrypoint.shell, version.entrypoint.script)
    ]
    for key, texts in (("command", plugin.command), (versions, scripts)):
        for text in texts:
            if (message := argument_problem(text)) is not None:
                reader.problem(key, message)
