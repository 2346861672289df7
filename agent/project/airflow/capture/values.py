"""The values of a capture that tasks get, and which of them are secrets."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from agent.jobspec.guarded_secrets import is_sensitive
from agent.project.airflow.capture.content import Capture
from agent.project.airflow.capture.script import fields_in, password_of
from agent.project.airflow.secrets import checked
from agent.project.airflow.settings import EXECUTOR, is_passed_on, is_secret, is_withheld, variable_of
from prime._dag_contract import CONNECTION, VARIABLE, secret_name

_OF_THE_PROCESS: Final = re.compile(
    r"HOSTNAME|(OLD)?PWD|SHLVL|SHELL|(COLOR)?TERM\w*|LANG(UAGE)?|LOGNAME|MAIL|LS_COLORS|PS[1-4]|COLUMNS|LINES|DISPLAY"
    r"|EDITOR|PAGER|TMPDIR|LD_PRELOAD|container|(LC|XDG|SSH|SUDO|DBUS|CONDA|PYENV|VIRTUAL_ENV|BASH_FUNC)_\w+"
    r"|INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_\w+"
    # Airflow's image has the arguments of its build as variables.
    r"|AIRFLOW_(USER_HOME_DIR|(PIP|UV|PYTHON|SETUPTOOLS)_VERSION|USE_UV|INSTALLATION_METHOD|VERSION_SPECIFICATION)"
    r"|(ADDITIONAL_)?(RUNTIME|DEV)_APT_\w+|INSTALL_\w+_CLIENT(_TYPE)?|BUILD_ID|COMMIT_SHA|GPG_KEY|GUNICORN_CMD_ARGS"
    r"|DEPENDENCIES_EPOCH_NUMBER|C_FORCE_ROOT|CONNECTION_CHECK_\w+|DEV_MODE|AIRFLOW_CTX_\w+"
    r"|KUBERNETES_(SERVICE|PORT)\w*|ECS_(CONTAINER_METADATA|AGENT)_URI\w*|AWS_EXECUTION_ENV"
)
_OF_AN_IDENTITY: Final = re.compile(
    r"AWS_(WEB_IDENTITY_TOKEN_FILE|ROLE_ARN|CONTAINER_\w+)|AZURE_FEDERATED_TOKEN_FILE|IDENTITY_(ENDPOINT|HEADER)"
)
_OF_AUTHORITIES: Final = re.compile(r"SSL_CERT_(FILE|DIR)|(REQUESTS|CURL|AWS)_CA_BUNDLE")
_SHORT_FOR_PASSWORD: Final = re.compile(r"(?i)(^|_)(pw|pat|pin|sas|sig|signature)($|_)")
_OF_A_PASSWORD: Final = re.compile(r"(?i)pass|pwd|token|secret(?!s)|(api|access|private).?key")
_ORDINARY: Final = re.compile(r"(?i).{0,3}|true|false|none|null")  # a setting such as USE_TOKEN has these too
_UUID: Final = re.compile(r"(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_DISTINCT_MIN: Final = 8  # characters; a shorter password can be in another value by chance
_DEPTH_MAX: Final = 10  # of objects in a Connection or a Variable (P12)


class Environment(NamedTuple):
    """The variables of tasks, with Airflow's settings among them. It has no Connections and no Variables."""

    plain: dict[str, str]
    secret: dict[str, str]


class Secrets(NamedTuple):
    """What `prime secret import` sets. keys: Airflow's names of them. refused: why it cannot set others."""

    values: dict[str, str]
    keys: dict[str, str]
    refused: list[str]


def environment_of(capture: Capture) -> Environment:
    """Return the variables that tasks get."""
    services = _service_links(capture.environment)
    withheld = set(map(variable_of, withheld_settings(capture)))
    given = {
        name: value
        for name, value in capture.environment.items()
        if _is_for_tasks(name) and name not in withheld and not (services and services.fullmatch(name))
    }
    given |= passed_settings(capture)
    paths = capture.files.keys() | capture.folders.keys()
    hidden = {name for name, value in given.items() if value and value not in paths and _may_be_password(name, value)}
    passwords = {*_passwords(capture), *(given[name] for name in hidden if _OF_A_PASSWORD.search(name))} - paths
    distinct = {one for one in passwords if len(one) >= _DISTINCT_MIN}
    hidden |= {name for name, value in given.items() if any(password in value for password in distinct)}
    hidden |= {name for name, value in given.items() if value in passwords and not _ORDINARY.fullmatch(value)}
    return Environment(
        plain={name: value for name, value in sorted(given.items()) if name not in hidden},
        secret={name: value for name, value in sorted(given.items()) if name in hidden},
    )


def passed_settings(capture: Capture) -> dict[str, str]:
    """Return the changed settings that tasks get, as environment variables."""
    return {variable_of(name): value for name, value in capture.settings.items() if not is_withheld(name)}


def withheld_settings(capture: Capture) -> list[str]:
    """Return the names of the other changed settings."""
    return sorted(filter(is_withheld, capture.settings))


def identity_variables(capture: Capture) -> list[str]:
    """Return the variables by which a cloud has given Airflow's pod or container its identity."""
    return sorted(filter(_OF_AN_IDENTITY.fullmatch, capture.environment))


def authority_variables(capture: Capture) -> list[str]:
    """Return the variables that name the CAs of Airflow's host. On an agent, their paths would break TLS."""
    return sorted(filter(_OF_AUTHORITIES.fullmatch, capture.environment))


def secrets_of(capture: Capture) -> Secrets:
    """Return the secrets. As in Airflow, the environment takes precedence over the database."""
    given = [(name, name, value) for name, value in environment_of(capture).secret.items()]
    own = {name: value for name, value in capture.environment.items() if name.startswith((VARIABLE, CONNECTION))}
    given += [(secret_name("", name), name, value) for name, value in own.items()]
    stored = [(CONNECTION, key, json.dumps(fields)) for key, fields in capture.connections.items()]
    stored += [(VARIABLE, key, value) for key, value in capture.variables.items()]
    stored = [(prefix, key, value) for prefix, key, value in stored if prefix + key.upper() not in own]
    given += [(secret_name(prefix, key), key, value) for prefix, key, value in stored]
    values, refused = checked(given)
    uses = Counter(name for name, _key, _value in given)
    values = {name: value for name, value in values.items() if uses[name] == 1}  # else one would get the other's value
    keys = {secret_name(prefix, key): key for prefix, key, _value in stored}
    return Secrets(values, keys, refused)


def guarded_values(capture: Capture) -> dict[str, str]:
    """Return the values that prime stores only as secrets, each with a description."""
    passwords = (one for one in _passwords(capture) if _looks_generated(one) or len(one) >= 2 * _DISTINCT_MIN)
    found = dict.fromkeys(passwords, "a password")
    for name, value in secrets_of(capture).values.items():
        if is_sensitive(name, value) and len(value.strip()) >= _DISTINCT_MIN:
            found[value.strip()] = f"the secret {name}"
    return {value: what for value, what in found.items() if value not in capture.files}


def _is_for_tasks(name: str) -> bool:
    is_of_host = any(pattern.fullmatch(name) for pattern in (_OF_THE_PROCESS, _OF_AN_IDENTITY, _OF_AUTHORITIES))
    if is_of_host or name.startswith((VARIABLE, CONNECTION)):
        return False
    return name == EXECUTOR or is_passed_on(name)


def _service_links(environment: Mapping[str, str]) -> re.Pattern[str] | None:
    """Return the pattern of the variables that Kubernetes adds for each service of a pod's namespace."""
    services = (name.removesuffix("_SERVICE_HOST") for name in environment if name.endswith("_SERVICE_HOST"))
    linked = [re.escape(one) for one in services if re.match("(tcp|udp)://", environment.get(f"{one}_PORT", ""))]
    return re.compile(rf"({'|'.join(linked)})_(SERVICE_(HOST|PORT\w*)|PORT(_\d+_\w+)?)") if linked else None


def _may_be_password(name: str, value: str) -> bool:
    if name == EXECUTOR:
        return False
    if "{{" in value:  # `airflow.env` would take that for a template
        return True
    if is_secret(name, value) or _SHORT_FOR_PASSWORD.search(name) or _UUID.search(value):
        return True
    return any(map(_looks_generated, re.split(r"[\s/]+", value))) or not value.isprintable()


def _looks_generated(word: str) -> bool:
    """Return whether a word mixes the kinds of characters that rules for passwords ask for."""
    kinds = [re.search(pattern, word) is not None for pattern in ("[a-z]", "[A-Z]", r"\d", "[!#$%^&*~]")]
    return len(word) >= _DISTINCT_MIN and sum(kinds) >= 3


def _passwords(capture: Capture) -> Iterator[str]:
    yield from map(password_of, capture.environment.values())
    own = {name: value for name, value in capture.environment.items() if name.startswith((VARIABLE, CONNECTION))}
    for values in (*capture.connections.values(), capture.variables, own):
        yield from _passwords_in(values)


def _passwords_in(fields: Mapping[str, object], depth: int = 0) -> Iterator[str]:
    """Yield the texts that have the name of a password, also those in JSON, such as the extra of a Connection."""
    for name, value in fields.items():
        inner = fields_in(value) if isinstance(value, str) else value
        if isinstance(inner, dict) and depth < _DEPTH_MAX:
            yield from _passwords_in(inner, depth + 1)
        if isinstance(value, str) and _OF_A_PASSWORD.search(name):
            yield value
