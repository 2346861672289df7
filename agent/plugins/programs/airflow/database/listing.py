"""The names of the Connections, Variables and pools that a process can read. It imports no Airflow."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final, TypedDict

from prime._dag_contract import CONNECTION, VARIABLE, secret_name

DEFAULT_POOL: Final = "default_pool"
_POOL: Final = "pool."
_SETTINGS: Final = re.compile(r"(?i)executor|scheduler|(pool|retry|logs|dependency)\..*")  # of `project.config`


class Listing(TypedDict):
    """What a process can read.

    Attributes:
        keys: by the name of its secret, the key of each Variable and the id of each Connection; "" = not known.
        pools: the slots of each pool; None = the process cannot know them.
    """

    keys: dict[str, str]
    pools: dict[str, int] | None


def keys_of(names: Iterable[str], variables: Mapping[str, str], stored: Mapping[str, str]) -> dict[str, str]:
    """Return the `keys` of a Listing.

    Args:
        names: of the environment variables and the secrets that the process has got.
        variables: the variables and the config of the project, each also in upper case.
        stored: the keys with which the agent has its secrets.
    """
    settings = {secret_name(VARIABLE, key) for key in variables if _SETTINGS.fullmatch(key)}
    upper_case_first = sorted(variables, key=lambda key: key != key.upper())
    plain = {secret_name(VARIABLE, key): key for key in upper_case_first}
    named = {name for name in (*names, *plain) if name.startswith((VARIABLE, CONNECTION))}
    listed_names = sorted((named - settings) | stored.keys())
    return {name: stored.get(name) or plain.get(name, "") for name in listed_names}


def configured_pools(variables: Mapping[str, str]) -> dict[str, int]:
    """Return the pools in the config of a project."""
    pools = {key.removeprefix(_POOL): text for key, text in variables.items() if key.startswith(_POOL)}
    return {name: int(text) for name, text in pools.items() if text.isdecimal()}
