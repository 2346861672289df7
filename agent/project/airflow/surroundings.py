"""What the import and the tasks of a DAG have in common: executor, config and the layout of their files."""

from __future__ import annotations

import posixpath
import zlib
from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import Final, NamedTuple, cast

from agent.jobspec.environment import written_config
from agent.jobspec.files.airflow import AirflowConfig, outermost
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.kept_folders import is_within
from agent.jobspec.jobspec import JobSpec
from prime._contract import MOUNTS
from prime._dag_contract import SHARED, Layout

_PROBE: Final = "version: 3\nname: probe\nowner: probe\ntask: {name: airflow}\n"


class Surroundings(NamedTuple):
    """The executor and the config of a step. inherited: a job that has only what its `this.yaml` files give it."""

    executor: str
    config: dict[str, str]
    inherited: JobSpec | None


def surroundings_of(source: AirflowConfig, sent: frozenset[str], parents: tuple[tuple[str, str], ...]) -> Surroundings:
    """Return those of the DAGs below some `this.yaml` files. sent: the files that they get."""
    probe = parse_job(_PROBE, "probe", parents).draft
    executor, given = (probe.task.executor, written_config(probe, probe.task)) if probe is not None else ("", {})
    config = {
        **({"IMAGE": source.image, "INSTALL": "false"} if source.image else source.packages),
        **source.env,
        **given,
    }
    if source.mounts:
        checksum = zlib.crc32(repr((source.mounts, source.home, source.keep, *source.secret_files)).encode())
        label = f"{SHARED if source.shared_home else ''}{checksum:08x}"
        config[MOUNTS] = ":".join((label, *_volumes(source, _folders(sent))))
    return Surroundings(executor or ("docker" if source.image else ""), config, probe)


def layout_of(source: AirflowConfig, config: Iterable[str]) -> Layout:
    """Return what the programs need of the key `airflow`. config: the names in that of a step."""
    later = {"shared_home": source.shared_home, "secret_files": source.secret_files}
    layout = {
        "dags": source.dags,
        "plugins": source.plugins,
        "files": source.files,
        "keep": source.keep or (),
        "scratch": source.scratch,
        "mounts": source.mounts,
        "home": source.home if source.mounts else "",
        "env": sorted(config) if source.mounts else [],
        **{key: value for key, value in later.items() if value},  # so an upgrade changes no job
    }
    return cast(Layout, layout)


@lru_cache(maxsize=1)
def _folders(files: frozenset[str]) -> frozenset[str]:
    parts = (folder.split("/") for folder in {*map(posixpath.dirname, files)} - {""})
    return frozenset({".", *("/".join(names[: depth + 1]) for names in parts for depth in range(len(names)))})


def _volumes(source: AirflowConfig, folders: Collection[str]) -> tuple[str, ...]:
    """Return the paths at which a container needs an empty folder.

    The project's image keeps the rest of its home, unless tasks share that.
    """
    paths = {source.dags, source.home, *source.mounts}
    if source.image and not source.shared_home:
        top = source.source_of(source.home)
        inside = (one for one in folders if one != "." and (posixpath.dirname(one) or ".") == top)
        paths |= {f"{source.home}/{posixpath.basename(one)}" for one in inside}
        paths = {path for path in paths if path == source.dags or not is_within(source.home, path)}
    own = ((path, source.source_of(path)) for path in sorted(paths))
    return outermost(path for path, place in own if not place or (place in folders and not source.is_kept(place)))
