"""The reader of the access file, and its rows written as such a file (docs/teams.md#policies)."""

from __future__ import annotations

import re
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec
import yaml

from agent.config.settings import is_loopback
from agent.jobspec.errors import Position, Problem
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.yaml_document import compose, nearest, shorten
from agent.project.ci_claims import fit_any_project
from agent.runtable.rows.access_rows import (
    KUBERNETES,
    OTHERS,
    Access,
    Binding,
    DockerPolicy,
    Issuer,
    KubernetesPolicy,
    Policy,
)
from agent.runtable.rows.catalog_rows import SECRET_BYTES_MAX, tested_project
from agent.runtable.rows.grant_rows import parse_grant
from agent.util import docker_volumes, pod_templates

HIDDEN: Final = "***"  # in place of a client secret that the file does not contain
PROCESS: Final = "process"
CONSOLE_LOGIN: Final = "/ui/login"

ISSUERS_MAX: Final = 16  # P12, as the next five
BINDINGS_MAX: Final = 1000
NAMESPACES_MAX: Final = 1000
ITEMS_MAX: Final = 100  # of each other list
PATTERNS_MAX: Final = 2000  # different `writes` of the whole file
BYTES_MAX: Final = 1024 * 1024  # of the rows, in which aliases are expanded

_ISSUER: Final = re.compile(r"[a-z0-9][a-z0-9_-]{0,31}")
_SCOPE: Final = re.compile(r"([a-zA-Z0-9][\w.-]{0,219})/[a-zA-Z0-9][\w.-]{0,219}", re.ASCII)
_USER: Final = re.compile(r"(?!root$)[a-z_][a-z0-9_.-]{0,31}|[1-9][0-9]{0,8}")
_WORD: Final = re.compile(r"[!-~]{1,300}")
_ACCOUNT: Final = re.compile(r"[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?")
_MEMORY: Final = re.compile(r"[1-9][0-9]{0,5}[MGT]i?")
_PATTERN: Final = re.compile(r"\S.{0,299}")


@dataclass(frozen=True, slots=True)
class AccessFile:
    """A file that was read. It is usable unless `problems` has an error.

    Attributes:
        client_secrets: by issuer, those that the file contains.
        positions: the place of each value, by its path.
    """

    access: Access
    client_secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    problems: tuple[Problem, ...] = ()
    positions: Mapping[str, Position] = field(default_factory=dict)


def parse_access(text: str, file: str) -> AccessFile:
    """Read an access file with all its problems. Raises nothing."""
    reading = Reading()
    access, secrets = read_access(Reader.of_document(compose(text, file, reading.problems), file, reading))
    return AccessFile(access, secrets, reading.problems.listed(), reading.positions)


def read_access(reader: Reader) -> tuple[Access, dict[str, str]]:
    """Return the rows of a file, and the client secrets in it."""
    secrets: dict[str, str] = {}
    issuers = {name: _issuer(name, one, secrets) for name, one in reader.named("issuers")}
    _check_audiences(reader, issuers)
    bindings = tuple(_binding(one, issuers) for one in reader.children("bindings"))
    users: dict[str, str] = {}
    namespaces = {scope: _policy(scope, one, users) for scope, one in reader.named("namespaces")}
    if "namespaces" in reader.names() and not namespaces:
        reader.problem("namespaces", 'expected at least one PROJECT/NAMESPACE or "*"; remove the key to set no limits')
    elif not (issuers or bindings or namespaces):
        reader.missing("namespaces", "the file has no entries; to remove the applied file, use `prime access delete`")
    patterns = {pattern for policy in namespaces.values() for pattern in policy.writes or ()}
    for key, what, count, most in (
        ("issuers", "issuers", len(issuers), ISSUERS_MAX),
        ("bindings", "bindings", len(bindings), BINDINGS_MAX),
        ("namespaces", "namespaces", len(namespaces), NAMESPACES_MAX),
        ("namespaces", "different patterns in `writes`", len(patterns), PATTERNS_MAX),
    ):
        if count > most:
            reader.problem(key, f"expected at most {most} {what}, got {count}")
    access = Access(issuers, bindings, namespaces or None)
    if _size(msgspec.to_builtins(access)) > BYTES_MAX:
        reader.problem("", f"expected at most {BYTES_MAX} characters of values, with aliases expanded; shorten them")
    reader.close()
    return access, secrets


def _size(value: object) -> int:
    """Return the length of all texts in a value. Encoding it could take gigabytes, because aliases share a text."""
    if isinstance(value, dict):
        return _size([*value, *value.values()])
    return sum(map(_size, value)) if isinstance(value, list | tuple) else len(value) if isinstance(value, str) else 1


def _texts(reader: Reader, key: str, pattern: re.Pattern[str], expected: str) -> tuple[str, ...]:
    """Return a list of different texts that match a pattern."""

    def check(text: str) -> None:
        if not pattern.fullmatch(text):
            raise ValueError(f"expected {expected}, got {shorten(text)}")

    texts = tuple(dict.fromkeys(reader.strings(key)))
    if len(texts) > ITEMS_MAX:
        reader.problem(key, f"expected at most {ITEMS_MAX} items, got {len(texts)}")
    return texts if reader.check_items(key, check) else ()


# -- sign-on -----------------------------------------------------------------------------------------------------------


def _issuer(name: str, reader: Reader, secrets: dict[str, str]) -> Issuer:
    if not _ISSUER.fullmatch(name) and reader.names():
        reader.problem("", "expected a name of at most 32 lowercase letters, digits, '_' and '-'")
    url = reader.required("url", "the provider's issuer URL")
    if url and (wrong := _wrong_url(url)):
        reader.problem("url", wrong)
    secret = reader.string("client_secret", "")
    issuer = Issuer(
        url=url,
        client_id=reader.string("client_id", ""),
        client_secret=bool(secret),
        redirects=_texts(reader, "redirects", _WORD, "a URL"),
        audience=reader.string("audience", ""),
        scopes=_texts(reader, "scopes", _WORD, "a scope without spaces") or Issuer("").scopes,
        name_claim=reader.string("name_claim", ""),
        ca=reader.string("ca", ""),
    )
    reader.check_items("redirects", _check_redirect)
    if not (issuer.client_id or issuer.audience):
        reader.missing("client_id", "people sign in with `client_id`, and CI with `audience`; set one of them")
    elif issuer.client_id and issuer.audience:
        text = "CI jobs would match the bindings for people; move `audience` to a second issuer with the same `url`"
        reader.problem("audience", text)
    elif not issuer.client_id and (secret or issuer.redirects):
        reader.missing("client_id", "required when `client_secret` or `redirects` is set")
    if "openid" not in issuer.scopes:
        reader.problem("scopes", "must include `openid`, because the provider sends no ID token without it")
    if issuer.ca and not _is_pem(issuer.ca):
        reader.problem(
            "ca", "expected PEM certificates starting with -----BEGIN CERTIFICATE-----; put them under `ca: |`"
        )
    if len(secret.encode()) > SECRET_BYTES_MAX:
        reader.problem("client_secret", f"expected at most {SECRET_BYTES_MAX} bytes")
    if secret not in {"", HIDDEN}:
        secrets[name] = secret
    reader.close()
    return issuer


def _check_audiences(reader: Reader, issuers: Mapping[str, Issuer]) -> None:
    """Report an issuer for CI whose JWTs cannot be told from the proofs of another issuer."""
    owners = {(one.url, one.client_id): name for name, one in issuers.items() if one.client_id}
    for name, one in issuers.items():
        if one.audience and not one.client_id and (other := owners.setdefault((one.url, one.audience), name)) != name:
            text = f"{name} would accept tokens from {other}, which have the same URL and audience"
            reader.problem("issuers", f"{text}; give {name} another `audience`")


def _wrong_url(url: str) -> str:
    """Return what is wrong with the address of a provider or a console; "" = nothing."""
    try:
        parts = urlsplit(url)
        host = parts.hostname or ""
        _port = parts.port
    except ValueError:
        return "expected a URL with a valid host and port, such as https://id.example.com"
    if "@" in parts.netloc or "?" in url or "#" in url or not _WORD.fullmatch(url):
        return "expected a URL of at most 300 characters, with no user, query, fragment or spaces"
    if not host or (parts.scheme != "https" and not (parts.scheme == "http" and is_loopback(host))):
        return f"expected an https URL (http only on loopback), got {shorten(url)}"
    return ""


def _check_redirect(url: str) -> None:
    if wrong := _wrong_url(url):
        raise ValueError(wrong)
    if not url.endswith(CONSOLE_LOGIN):
        raise ValueError(f"expected the web UI's URL, ending in {CONSOLE_LOGIN}, got {shorten(url)}")


def _is_pem(text: str) -> bool:
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=text)
    except ssl.SSLError, TypeError, ValueError:
        return False
    return True


def _binding(reader: Reader, issuers: Mapping[str, Issuer]) -> Binding:
    issuer = reader.required("issuer", "a name from `issuers`")
    if issuer and issuer not in issuers:
        reader.problem("issuer", f"unknown issuer {shorten(issuer)}{nearest(issuer, issuers)}")
    claims = reader.string_map("claims")
    if not claims:
        reader.missing("claims", "without claims, every account at the provider would get these grants")
    elif len(claims) > ITEMS_MAX or not all(claims.values()):
        reader.problem("claims", f"expected at most {ITEMS_MAX} claims, each with one value")
    elif issuer in issuers and issuers[issuer].audience and fit_any_project(claims):
        text = "a CI job in any project at the provider could match these claims; add `project_id` or `repository_id`"
        reader.problem("claims", text)
    texts = _texts(reader, "grants", _WORD, "ROLE@SCOPE")
    valid = reader.check_items("grants", parse_grant)
    if valid and not texts:
        reader.missing("grants", "expected a list such as [user@shop/pay]")
    reader.close()
    return Binding(issuer, claims, tuple(map(parse_grant, texts)) if valid else ())


# -- namespaces --------------------------------------------------------------------------------------------------------


def _policy(scope: str, reader: Reader, users: dict[str, str]) -> Policy:
    """Return the policy of a namespace. users: by `run_as`, the namespace that has it; this one's is added."""
    named = _SCOPE.fullmatch(scope)
    if scope != OTHERS and named is None:
        reader.problem("", 'expected PROJECT/NAMESPACE, or "*" for all others')
    elif named is not None and tested_project(named[1]):
        reader.problem("", f"tests use the policy of the project under test; use {tested_project(named[1])}")
    policy = Policy(
        executors=_texts(reader, "executors", _WORD, "an executor name"),
        run_as=reader.string("run_as", "", pattern=_USER, expected="the name or UID of a non-root user"),
        agents=tuple(sorted(reader.string_map("agents").items())),
        kubernetes=_kubernetes(reader.child("kubernetes")),
        slots=reader.integer("slots", None),
        unfinished_runs=reader.integer("unfinished_runs", None, minimum=1),
        max_priority=reader.integer("max_priority", None, minimum=1),
        writes=_texts(reader, "writes", _PATTERN, "at most 300 characters") if reader.has("writes") else None,
        max_memory=reader.size("max_memory", _MEMORY, "a whole-number size such as 512Mi or 2Gi"),
        docker=_docker(reader.child("docker")),
    )
    if not reader.has("executors"):
        reader.missing("executors", "expected a list such as [docker], or [] for none")
    for key in ("slots", "unfinished_runs", "max_priority", "writes", "max_memory"):
        if key in reader.names() and not reader.has(key):
            reader.problem(key, "expected a value; for no limit, remove the key")
    if len(policy.agents) > ITEMS_MAX or not all(value for _label, value in policy.agents):
        reader.problem("agents", f"expected at most {ITEMS_MAX} labels, each with one value")
    if policy.kubernetes != KubernetesPolicy() and KUBERNETES not in policy.executors and reader.has("executors"):
        reader.problem("kubernetes", f"has no effect unless `executors` lists {KUBERNETES}; add it or remove this key")
    if policy.docker.volumes and docker_volumes.EXECUTOR not in policy.executors and reader.has("executors"):
        reader.problem("docker", "has no effect unless `executors` lists docker", hint="add it or remove this key")
    _check_user(scope, policy, reader, users)
    reader.close()
    return policy


def _check_user(scope: str, policy: Policy, reader: Reader, users: dict[str, str]) -> None:
    """Report a namespace whose tasks would share their user with those of another."""
    if PROCESS in policy.executors and scope == OTHERS:
        text = f'"*" cannot use {PROCESS}, because its namespaces would share a user; give each its own entry'
        reader.problem("executors", text)
    elif PROCESS in policy.executors and not reader.has("run_as"):
        reader.missing("run_as", f"the {PROCESS} executor needs a separate user for each namespace")
    if policy.run_as and users.setdefault(policy.run_as, scope) != scope:
        text = f"{users[policy.run_as]} also runs as {policy.run_as} and could read its files; choose another user"
        reader.problem("run_as", text)


def _docker(reader: Reader) -> DockerPolicy:
    policy = DockerPolicy(_texts(reader, "volumes", docker_volumes.NAME, docker_volumes.NAME_EXPECTED))
    reader.close()
    return policy


def _kubernetes(reader: Reader) -> KubernetesPolicy:
    policy = KubernetesPolicy(
        reader.string("namespace", "", pattern=pod_templates.NAME, expected=pod_templates.NAME_EXPECTED),
        _texts(reader, "service_accounts", _ACCOUNT, "a service account name"),
        _texts(reader, "pod_templates", pod_templates.NAME, pod_templates.NAME_EXPECTED),
    )
    reader.close()
    return policy


# -- writing -----------------------------------------------------------------------------------------------------------


def keys_of(row: Issuer | Binding | Policy | KubernetesPolicy | DockerPolicy) -> dict[str, Any]:
    """Return a row as the file has it, without the keys that have their default."""
    forms: dict[str, Any] = {
        "client_secret": lambda _has: HIDDEN,
        "grants": lambda grants: [str(grant) for grant in grants],
        "agents": dict,
        "kubernetes": keys_of,
        "docker": keys_of,
    }
    return {
        key.name: forms.get(key.name, _plain)(value)
        for key in msgspec.structs.fields(row)
        if (value := getattr(row, key.name)) != key.default or key.name == "executors"
    }


def _plain(value: object) -> object:
    return list(value) if isinstance(value, tuple) else value


def dump_access(access: Access) -> str:
    """Return a file that `parse_access` reads as these rows; "" if there are none. It has no client secrets."""
    parts = {
        "issuers": {name: keys_of(issuer) for name, issuer in access.issuers.items()},
        "bindings": [keys_of(binding) for binding in access.bindings],
        "namespaces": {scope: keys_of(policy) for scope, policy in (access.namespaces or {}).items()},
    }
    document = {key: part for key, part in parts.items() if part}
    options: dict[str, Any] = {"sort_keys": False, "default_flow_style": None, "allow_unicode": True, "width": 120}
    return str(yaml.dump(document, Dumper=yaml.CSafeDumper, **options)) if document else ""
