"""The paths at which a job may have its files (docs/design/dags.md#mounts)."""

from __future__ import annotations

import re
from typing import Final

from prime._dag_contract import SHARED

MOUNTS_MAX: Final = 200  # P12
_PATH: Final = re.compile(r"(/(?!\.\.?(/|$))[^/:{}\x00-\x1f]{1,255}){1,32}")
_OF_THE_SYSTEM: Final = re.compile(
    r"/(bin|boot|dev|etc|lib\w{0,3}|prime|proc|run|sbin|sys|var/run|usr(/local)?/(s?bin|etc|lib|lib64|libexec))(/.*)?"
    r"|/(home|opt|root|tmp|usr|usr/local|usr/share|var|var/lib|var/tmp)"
)
_OF_CONTAINERS: Final = re.compile(r"/data|(/data/(in|out)|/airflow/xcom)(/.*)?")


def target_problem(path: str) -> str:
    """Return why nothing can be mounted at a path; "" = it can."""
    if not _PATH.fullmatch(path):
        return "expected an absolute path without '..' or ':', such as /opt/airflow/dags"
    if _OF_THE_SYSTEM.fullmatch(path):
        return f"{path} is a system path; choose a dedicated folder, such as one under /opt/airflow"
    return ""


def shares_volumes(config: str) -> bool:
    """Return whether the config MOUNTS asks for the same folders in all attempts of a run."""
    return config.startswith(SHARED)


def volumes_in(config: str) -> tuple[str, ...]:
    """Return the empty folders that the config MOUNTS may ask for. None of them covers a folder of prime."""
    paths = dict.fromkeys(config.split(":")[1 : MOUNTS_MAX + 2])
    return tuple(path for path in paths if not target_problem(path) and not _OF_CONTAINERS.fullmatch(path))
