"""The sources of an agent's settings: flags, then environment variables, then a file, then the defaults.

The file is TOML with one key per setting and no sections. All errors are reported at once, each with its place.
"""

from __future__ import annotations

import bisect
import json
import re
import sys
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import MISSING, dataclass, field
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

from agent.config.settings import SETTINGS, AgentConfig, Fault, Setting, SettingsError
from agent.config.types import text_of
from agent.jobspec.yaml_document import likely_cause, misleading, nearest
from agent.util.encoding import NOT_UTF8

DEFAULT_FILE: Final = Path("/etc/prime/prime.toml")
FILE_BYTES_MAX: Final = 256 * 1024
_LINE: Final = attrgetter("line")
OTHERS: Final = frozenset(
    f"PRIME_{name}"
    for name in (
        "AIRFLOW_CONSTRAINTS",
        "ATTEMPT",
        "BUILT",
        "CA",
        "CACHE",
        "CACHE_BYTES",
        "CLOUD_IDENTITY",
        "COMMAND",
        "CONFIG",
        "CONTEXT",
        "DEADLINE",
        "ENVIRONMENT",
        "HOST",
        "IMAGE",
        "OPTIMUS_PASSED",
        "PYTHON",
        "RUN_ID",
        "TASK_IMAGE",
        "TOKEN",
        "TOKEN_FILE",
        "UNPACK",
        "UV",
    )
)
"""Variables that are not settings: commands, tasks and Compose use them."""
_KUBERNETES: Final = re.compile(
    r"PRIME_(.+_)?(SERVICE_(HOST|PORT(_.+)?)=|PORT_\d+_(TCP|UDP|SCTP)(_.+)?=|PORT=(tcp|udp|sctp)://).*", re.DOTALL
)
"""Variables that Kubernetes sets in a pod for services whose names begin with `prime` ("Service", its manual)."""
BY_KEY: Final = {setting.key: setting for setting in SETTINGS.values() if not setting.hidden}
_FLAG_ONLY: Final = frozenset({"private"})  # an agent that inherited PRIME_PRIVATE would silently run no schedules


@dataclass(frozen=True, slots=True)
class GivenText:
    """The text given for a setting.

    where: the flag, the variable, or file, line and key. line: as in `InvalidSetting`.
    """

    text: str
    where: str
    line: int = sys.maxsize


@dataclass(frozen=True, slots=True)
class InvalidSetting:
    """An error and its place. line: in the file, whose errors are reported first and in its order."""

    where: str
    reason: str
    line: int = sys.maxsize

    def __str__(self) -> str:
        return f"{self.where}: {self.reason}"


class TomlError(Exception):
    """A file cannot be read, or is not TOML."""

    def __init__(self, where: str, reason: str, line: int = sys.maxsize) -> None:
        super().__init__(f"{where}: {reason}")
        self.problem = InvalidSetting(where, reason, line)


@dataclass(slots=True)
class LoadedSettings:
    """The settings of all sources together.

    Args:
        config: the configuration without the invalid values.
        file: the file that was read, None if there was none.
        given_texts: the given texts, by field of `AgentConfig`.
        used: the fields whose given text was valid.
        errors: the invalid settings.
        unrecognized: variables that look like settings but are unknown, each with a suggestion.
        misleading: texts with characters that their author cannot see.
    """

    config: AgentConfig
    file: Path | None
    given_texts: Mapping[str, GivenText]
    used: frozenset[str]
    errors: list[InvalidSetting] = field(default_factory=list)
    unrecognized: tuple[InvalidSetting, ...] = ()
    misleading: tuple[InvalidSetting, ...] = ()

    def where(self, name: str) -> str:
        """Return where the value of a field comes from."""
        return self.given_texts[name].where if name in self.used else "default"

    def add(self, fault: Fault) -> None:
        """Add an error, placed where its setting was given."""
        name = fault.fields[0]
        bisect.insort(self.errors, _invalid(SETTINGS[name], self.given_texts.get(name), fault.reason), key=_LINE)


def choose_file(named: str | None, environment: Mapping[str, str]) -> Path | None:
    """Return the file to read: the given one, else that of PRIME_CONFIG ("" = none), else DEFAULT_FILE if it exists."""
    chosen = environment.get("PRIME_CONFIG") if named is None else named
    if chosen is not None:
        return Path(chosen) if chosen else None
    return DEFAULT_FILE if DEFAULT_FILE.exists() else None


def gather(flags: Mapping[str, str], environment: Mapping[str, str], file: Path | None) -> LoadedSettings:
    """Read the settings from all sources. flags: texts by field of `AgentConfig`. Empty variables are ignored."""
    in_file, errors = _read(file) if file is not None else ({}, [])
    given_texts = dict(in_file or {})
    for setting in SETTINGS.values():
        given = environment.get(setting.variable)
        if given and setting.field not in _FLAG_ONLY:
            given_texts[setting.field] = GivenText(given, setting.variable)
        if setting.field in flags:
            given_texts[setting.field] = GivenText(flags[setting.field], setting.flag)
    values: dict[str, Any] = {}
    for name, source in given_texts.items():
        setting = SETTINGS[name]
        try:
            values[name] = setting.kind.read(source.text)
        except ValueError as error:
            errors.append(_invalid(setting, source, str(error)))
    for setting in SETTINGS.values():
        if setting.default is MISSING and not (setting.field in given_texts and given_texts[setting.field].text):
            values[setting.field] = Path()
            if in_file is not None:  # an unreadable file may contain it
                reason = (
                    f"required: {setting.flag} {setting.kind.shape}, {setting.variable}, or {setting.key} in a file"
                )
                errors.append(InvalidSetting(setting.key, reason))
    config, faults, out = _build(values, frozenset(given_texts.keys() - values.keys()))
    loaded = LoadedSettings(
        config,
        file,
        given_texts,
        frozenset(given_texts.keys() - out),
        sorted(errors, key=_LINE),
        tuple(_unrecognized(environment)),
        tuple(
            InvalidSetting(given.where, reason, given.line)
            for given in given_texts.values()
            if (reason := misleading(given.text, plain=True))
        ),
    )
    for fault in faults:
        loaded.add(fault)
    return loaded


def _unrecognized(environment: Mapping[str, str]) -> Iterator[InvalidSetting]:
    known_names = OTHERS.union(setting.variable for setting in SETTINGS.values())
    for name, text in sorted(environment.items()):
        known = not name.startswith("PRIME_") or name in known_names
        if not known and not _KUBERNETES.fullmatch(f"{name}={text}"):
            yield InvalidSetting(name, f"unknown setting{nearest(name, known_names)}")


def _build(values: Mapping[str, Any], excluded: frozenset[str]) -> tuple[AgentConfig, list[Fault], frozenset[str]]:
    """Leave out invalid settings until the rest is valid. Errors that only follow from an omission are not reported."""
    faults: list[Fault] = []
    while True:
        try:
            return (
                AgentConfig(**{name: value for name, value in values.items() if name not in excluded}),
                faults,
                excluded,
            )
        except SettingsError as error:
            faults += [fault for fault in error.faults if excluded.isdisjoint(fault.fields)]
            excluded = excluded.union(*(fault.fields for fault in error.faults))


def _invalid(setting: Setting, given: GivenText | None, reason: str) -> InvalidSetting:
    """Return an error with the place and the text of its setting."""
    if given is None:
        return InvalidSetting(setting.flag, reason)
    text = setting.masked(given.text)
    return InvalidSetting(
        f"{given.where} {json.dumps(text, ensure_ascii=False)}",
        reason.replace(given.text, text),
        given.line,
    )


def read_toml(path: Path) -> tuple[dict[str, Any], str]:
    """Return the content of a TOML file, and its text. Raises TomlError."""
    try:
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
        text = data.decode("utf-8-sig")  # Windows' editors begin a file with a byte order mark
        if len(data) > FILE_BYTES_MAX:
            raise TomlError(str(path), f"is larger than {FILE_BYTES_MAX} bytes; is it the right file?")
        if "\0" in text:  # UTF-16
            raise TomlError(str(path), NOT_UTF8)
        if "\n" not in text:
            text = text.replace("\r", "\n")  # old editors end lines with CR alone
        return tomllib.loads(text), text
    except OSError as error:
        raise TomlError(str(path), f"cannot read the file: {error.strerror}") from error
    except UnicodeDecodeError as error:
        line = data[: error.start].count(10) + 1
        raise TomlError(f"{path}:{line}", NOT_UTF8) from error
    except tomllib.TOMLDecodeError as error:
        place = re.search(r" \(at line (\d+), column \d+\)$", str(error))
        line = int(place[1]) if place else text.count("\n") + 1
        reason = f"{str(error)[: place.start()] if place else error}{likely_cause(text, line, is_yaml=False)}"
        raise TomlError(f"{path}:{line}", f"is not valid TOML: {reason}") from error


def _read(path: Path) -> tuple[dict[str, GivenText] | None, list[InvalidSetting]]:
    """Return the texts of a file by field, None if it cannot be read, and its errors."""
    try:
        table, text = read_toml(path)
    except TomlError as error:
        return None, [error.problem]
    given_texts = {}
    errors = []
    for key, value in table.items():
        line = _line_of(key, text)
        where = f"{path}:{line}: {key}"
        setting = BY_KEY.get(key)
        given = text_of(value)
        if setting is None:
            section = "; this file does not use sections" if isinstance(value, dict) else ""
            errors.append(
                InvalidSetting(where, f"unknown setting{section}{nearest(key.replace('_', '-'), BY_KEY)}", line)
            )
        elif given is None or type(value) not in setting.kind.types:
            errors.append(
                InvalidSetting(where, f"expected {setting.kind.shape}, such as {key} = {_example(setting)}", line)
            )
        else:
            given_texts[setting.field] = GivenText(given, where, line)
    return given_texts, errors


def _line_of(key: str, text: str) -> int:
    """Return the line of a key in the file, from 1."""
    found = re.search(rf"""^[ \t]*\[?[ \t]*["']?{re.escape(key)}["']?[ \t]*[]=.]""", text, re.MULTILINE)
    return text.count("\n", 0, found.start()) + 1 if found else 1


# -- the sample and the reference --------------------------------------------------------------------------------------


def _example(setting: Setting) -> str:
    """Return a value in TOML: the example if there is one, else the default."""
    value = setting.kind.read(setting.example) if setting.example else setting.default
    if list in setting.kind.types:
        texts = [f"{name[0]}={name[1]}" if isinstance(name, tuple) else name for name in value]
        return json.dumps(texts)
    is_bare = isinstance(value, bool) or str not in setting.kind.types
    return json.dumps(value if is_bare else setting.kind.write(value))


def sample() -> Iterator[str]:
    """Yield the lines of a sample file with every setting."""
    yield from (
        "# prime agent configuration. The agent reads /etc/prime/prime.toml, or the file that",
        "# `prime agent start --config FILE` or PRIME_CONFIG names. `prime config check` reports errors in it.",
        "# Each key is also a flag (--http) and an environment variable (PRIME_HTTP). Flags override the environment,",
        "# and the environment overrides this file. Commented values are defaults or examples.",
    )
    for setting in BY_KEY.values():
        choices = f" ({', '.join(setting.kind.choices)})" if setting.kind.choices else ""
        yield from ("", f"# {setting.help}{choices}")
        needed = "" if setting.default is MISSING else "# "
        yield f"{needed}{setting.key} = {_example(setting)}"
