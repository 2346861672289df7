"""Which attempts may share a fork server, and what it does not get of them (docs/design/warm-starts.md)."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import Final

import msgspec

from agent.jobspec.render.compile import Compiled
from agent.jobspec.render.config_names import COMPUTED
from agent.jobspec.render.launch import LABELS
from executors.base import WarmStart
from prime._contract import DAG_INDEX, DAG_ROLE, PARAMS_JSON, WARM_START
from prime._dag_contract import DAG_FILE

SERVER: Final = "programs/airflow/warm.py"  # the programs in the bundle of a run can be of an earlier release
_OF_ONE_TASK: Final = COMPUTED | {LABELS, DAG_ROLE, DAG_INDEX, PARAMS_JSON}


def warm_start(project: str, namespace: str, compiled: Compiled, variables: Iterable[str]) -> WarmStart | None:
    """Return the terms of an attempt's warm start; None = it starts cold. variables: the names of all that it gets."""
    if SERVER not in compiled.programs:
        return None
    config = {**compiled.environment, **compiled.secrets}
    if config.get(WARM_START, "").strip().lower() not in ("", "true"):  # its program reports an invalid value
        return None
    shared = (config.keys() - _OF_ONE_TASK) | {"PYTHONUNBUFFERED"}
    key = hashlib.sha256(msgspec.msgpack.encode((project, namespace, compiled.archives, compiled.programs)))
    files = sorted({".env", ".secret", *compiled.files} - {DAG_FILE})  # the only asset that a server reads
    return WarmStart(key.hexdigest(), sorted({*variables} - shared), files)
