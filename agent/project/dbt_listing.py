"""The models of a job with `MODELS: "true"`. A child process lists them with the packages and files of the task.

A listing is cached by the hash of its config and files, so dbt runs again only after one of them has changed.
"""

from __future__ import annotations

import hashlib
import json
import os
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from agent import __version__
from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.errors import Problem, Severity, SpecError
from agent.jobspec.instances import task_path
from agent.jobspec.jobspec import TaskSpec
from agent.jobspec.limits import asset_problems
from agent.jobspec.render.compile import Compiled, render_instance
from agent.jobspec.render.for_each import items_of
from agent.jobspec.render.launch import attempt_environment
from agent.jobspec.render.resources import listed_tasks
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Graph
from agent.jobspec.template_lookups import MASK, Masked
from agent.project import children
from agent.project.children import ChildFailed
from agent.project.folder import Folder, FolderJob
from agent.project.sent_files import Packed
from prime._contract import CACHE
from prime._dbt_contract import DESCRIPTIONS, LISTING

AT: Final = datetime(2026, 1, 1, tzinfo=UTC)  # the scheduled time; always the same, so that the cache serves
LIST_S: Final = 900.0  # with `dbt deps`
CACHED_MAX: Final = 200  # P12: listings on disk
MESSAGE_CHARACTERS_MAX: Final = 1500
_START: Final = "import sys; sys.path[0] = sys.argv[1]; from programs.dbt.listing import main; main(sys.argv[2])"


def list_models(folder: Folder, job: FolderJob, bundle: Bundle) -> tuple[dict[str, bytes], list[Problem]]:
    """Return the assets with the graph and the descriptions of a job's models, and the problems. Raises nothing.

    There are no assets if the job asks for none, or has errors that other checks report.
    """
    file = job.file
    tasks = listed_tasks(bundle)
    if not tasks or any(bundle.plugins[task.name].origin != "dbt" for task in tasks.values()):
        return {}, []
    packed, errors = folder.packer.pack(file.path, bundle.job.files or ())
    if errors or any(asset_problems(file.assets)):
        return {}, []
    key = ""
    graphs = list[Graph]()
    try:
        for name, task in tasks.items():
            key = f"{task_path(task)}.config.{dbt_models.KEY}"
            graphs += _graphs(folder, job, bundle, name, task, packed)
        asset = dbt_models.encode(graph := dbt_models.joined(graphs))
        dbt_models.decode(asset)
    except SpecError:
        return {}, []
    except (ChildFailed, OSError, ValueError) as error:
        problem = Problem(file.path, 1, 1, key, f"cannot list the dbt models: {error}")
        return {}, [relocate(problem, file.path, file.parsed.positions)]
    descriptions, left_out = dbt_models.encode_descriptions(graph)
    text = f"the descriptions of {left_out} tables are omitted, because the total exceeds the asset size limit"
    warning = relocate(Problem(file.path, 1, 1, key, text, Severity.WARNING), file.path, file.parsed.positions)
    return {LISTING: asset, DESCRIPTIONS: descriptions}, [warning] if left_out else []


def _graphs(
    folder: Folder, job: FolderJob, bundle: Bundle, name: str, task: TaskSpec, packed: Mapping[str, Packed]
) -> Iterator[Graph]:
    """Yield the graph of a task or a step, or that of each of its items."""
    items = ("",) if task.for_each is None else items_of(bundle, name, scheduled_at=AT, started_at=AT)
    if items is None:
        raise ChildFailed("the for_each values are only known at run time; list the tables under `writes` instead")
    for item in items:
        made = render_instance(
            bundle,
            name,
            scheduled_at=AT,
            started_at=AT,
            secrets=Masked(),
            assets=job.file.assets,
            item=item or None,
        )
        config = attempt_environment(bundle, name, AT, name, {**made.compiled.environment, **made.compiled.secrets})
        wanted = config.get(dbt_models.KEY, "").strip().lower()
        if made.problems:
            raise SpecError(made.problems)
        if wanted not in {"true", "false", ""}:
            raise ChildFailed(f"expected true or false, got {wanted!r}")
        if wanted == "true":
            graph = _checked(_cached(folder, job, made.compiled, config, packed))
            models = tuple(replace(one, instance=name, item=item) for one in graph.models)
            tests = tuple(replace(one, instance=name, item=item) for one in graph.tests)
            yield replace(graph, models=models, tests=tests)


def _checked(graph: Graph) -> Graph:
    if not (graph.models or graph.tested):
        raise ChildFailed("dbt selects no model, seed or snapshot; correct the selection in ARGS")
    if hidden := sorted(table for table in graph.writes | graph.reads if MASK in table):
        raise ChildFailed(f"the table name {hidden[0]} comes from a secret; use a variable instead")
    return graph


def _cached(
    folder: Folder, job: FolderJob, task: Compiled, config: Mapping[str, str], packed: Mapping[str, Packed]
) -> Graph:
    """Return the graph from this command's memory, from the disk, or from dbt."""
    assets = {path: hashlib.sha256(data).hexdigest() for path, data in task.files.items()}
    inputs = [
        __version__,
        os.environ.get(children.INTERPRETER),
        config,
        assets,
        {name: one.digest for name, one in packed.items()},
    ]
    key = hashlib.sha256(json.dumps(inputs, sort_keys=True).encode()).hexdigest()
    if key not in folder.listings:
        try:
            folder.listings[key] = _from_disk(folder, job, task, config, packed, key)
        except ChildFailed as error:
            folder.listings[key] = str(error)
    if isinstance(found := folder.listings[key], str):
        raise ChildFailed(found)
    return dbt_models.decode(found)


def _from_disk(
    folder: Folder, job: FolderJob, task: Compiled, config: Mapping[str, str], packed: Mapping[str, Packed], key: str
) -> bytes:
    with tempfile.TemporaryDirectory(prefix="prime-dbt-", ignore_cleanup_errors=True) as name:
        scratch = Path(name).resolve()
        machine = _of_this_machine(scratch)
        cached = Path(machine[CACHE], "dbt-models", f"{key}.json")
        with suppress(OSError, ValueError):  # the file is missing, or incomplete after a crash
            dbt_models.decode(data := cached.read_bytes())
            cached.touch()
            return data
        _fill(scratch / "in", folder, job, task, packed)
        found = _listing(scratch, machine, config)
        data = json.dumps(found).encode()
        if found["self_contained"]:  # else a project or profile on this machine can change unnoticed
            _keep(cached, data)
        return data


def _of_this_machine(scratch: Path) -> dict[str, str]:
    """Return what a task of `prime dev` gets from its agent. The caller's settings of dbt are not among it."""
    try:
        from agent.config.settings import AgentConfig
        from agent.config.task_environment import for_development, passed, shared_python_cache
        from executors.local.python_tools import PythonCache
    except ImportError:  # on Windows
        raise ChildFailed("prime cannot run dbt on this system; apply the job from Linux or macOS") from None
    names = (*for_development(os.environ), "HOME", "TMPDIR")
    config = AgentConfig(data_dir=scratch, task_environment=names, python_cache=shared_python_cache(os.environ))
    cache = PythonCache(config.python_cache_dir.absolute(), config.python_cache_max_bytes)
    cache.create(None)
    return {"LANG": "C.UTF-8", "PATH": os.defpath, **passed(config, os.environ), **cache.variables(None)}


def _fill(inputs: Path, folder: Folder, job: FolderJob, task: Compiled, packed: Mapping[str, Packed]) -> None:
    """Write the files that the task would find."""
    children.copy_files(folder.packer, job.file.path, packed, inputs)
    for path, data in task.files.items():
        (inputs / path).parent.mkdir(parents=True, exist_ok=True)
        (inputs / path).write_bytes(data)


def _listing(scratch: Path, machine: Mapping[str, str], config: Mapping[str, str]) -> dict[str, Any]:
    """Return what `programs/dbt/listing.py` writes. Raises ChildFailed, OSError."""
    config = {**config, "JOB_DIR": str(scratch), "WORKSPACE": str(scratch), "PRIME_RUN_ID": "", "PRIME_ATTEMPT": "1"}
    is_given = config.get("INSTALL", "").strip().lower() == "false"  # else `--python` is meant for other jobs
    python = children.interpreter(scratch, config) if is_given else children.installed(scratch, config)
    result = scratch / "result.json"
    cure = "check that dbt can reach its package hosts"
    command = [*python, "-c", _START, str(children.PLUGINS), str(result)]
    found: dict[str, Any] = children.result_of(command, scratch, {**machine, **config}, result, LIST_S, cure, "dbt")
    if "error" in found:
        raise ChildFailed(" ".join(found["error"].replace(f"{scratch}/in/", "").split())[:MESSAGE_CHARACTERS_MAX])
    return found


def _keep(cached: Path, data: bytes) -> None:
    """Store a listing, and remove those that were not used for the longest time."""
    with suppress(OSError):  # the next command lists again
        cached.parent.mkdir(exist_ok=True)
        cached.write_bytes(data)
        for old in sorted(cached.parent.iterdir(), key=lambda path: path.stat().st_mtime)[:-CACHED_MAX]:
            old.unlink()
