"""The DAG files of a namespace. A child process imports them from only the files that their tasks get."""

from __future__ import annotations

import json
import os
import posixpath
import re
import tempfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.files.job import parse_job
from agent.project import children
from agent.project.airflow import findings
from agent.project.airflow.consumers import Consumer, consumers_of
from agent.project.airflow.facts import Dag, Facts
from agent.project.airflow.image_paths import path_warnings
from agent.project.airflow.jobs import PLUGIN, Translation, defaults_of
from agent.project.airflow.settings import setting_warnings
from agent.project.children import ChildFailed
from agent.project.jobs_files import Defined, as_yaml
from agent.project.sent_files import Packer
from prime._dag_contract import CONNECTION, VARIABLE, secret_name

IMPORT_S: Final = 900.0  # of a whole folder; Airflow limits each file
_START: Final = "import sys; sys.path[0] = sys.argv.pop(1); from programs.airflow.reader import main; main()"
_NO_VARIABLE: Final = re.compile(r"Variable (\S+) (?:does not exist|not found)")
_NO_CONNECTION: Final = re.compile(r"The conn_id `(.+?)` isn't defined")
_PROBE: Final = f"version: 3\nname: probe\nowner: probe\ntask: {{name: {PLUGIN}}}\n"

Parents = Callable[[str], tuple[tuple[str, str], ...]]
"""Returns the `this.yaml` files above a file of the project."""


@dataclass(slots=True)
class DagFolder:
    """The result of a folder of DAG files. Its errors concern single DAGs or files, and do not stop the other jobs.

    Attributes:
        jobs: each with the `this.yaml` files that apply to it.
        dag_ids: by the paths of the jobs.
        problems: refusals and warnings. The key of one is its DAG, or "" for a whole file.
        secrets: the Variables and Connections that the DAGs seem to need, by the names of their secrets.
        unread: the folder, if none of its files could be read; else "".
    """

    jobs: list[tuple[Defined, tuple[tuple[str, str], ...]]] = field(default_factory=list)
    dag_ids: dict[str, str] = field(default_factory=dict)
    problems: list[Problem] = field(default_factory=list)
    secrets: set[str] = field(default_factory=set)
    unread: str = ""

    @property
    def errors(self) -> list[Problem]:
        """The refusals."""
        return [problem for problem in self.problems if problem.severity is Severity.ERROR]


def read_dags(
    packer: Packer, namespace: str, source: AirflowConfig, variables: Mapping[str, str], parents: Parents
) -> DagFolder:
    """Import the DAG files of a namespace. Raises nothing. variables: those of the project and the namespace."""
    try:
        facts = _import(packer, source, variables)
    except (ChildFailed, OSError) as error:
        return DagFolder(problems=[Problem(source.dags, 1, 1, "", str(error))], unread=source.dags)
    result = DagFolder(secrets={*facts.imported})
    result.problems += (_import_error(posixpath.join(source.dags, file), text) for file, text in facts.errors.items())
    result.problems += _defaults(facts, source)
    result.problems += path_warnings(packer, source)
    sent = {file for archive in packer.pack("", source.entries)[0].values() for file in archive.listing.files}
    result.problems += setting_warnings(packer.start("", source.dags)[0], source, sent, facts.version)
    accepted = [dag for dag in facts.dags if not any(findings.refusals(dag))]
    producers = {asset: dag for dag in accepted for task in dag.tasks.values() for asset in task.outlets}
    consumers = consumers_of(accepted)
    for dag in facts.dags:
        file = posixpath.normpath(posixpath.join(source.dags, dag.file))
        above = (*parents(file), (f"{file}#{dag.job}", defaults_of(dag, source, consumers)))
        errors = list(findings.refusals(dag))
        if not errors:
            job, errors = _job(_translation(dag, source, facts, above, consumers), namespace, file, above)
            if job is not None:
                result.jobs.append((job, above))
                result.dag_ids[job.path] = dag.dag_id
        result.problems += (Problem(file, dag.line, 1, dag.dag_id, text) for text in errors)
        result.problems += () if errors else _warnings(dag, file, producers)
        result.secrets.update(dag.secrets)
    return result


def _import(packer: Packer, source: AirflowConfig, variables: Mapping[str, str]) -> Facts:
    """Run the reader. Raises ChildFailed, OSError."""
    packed, messages = packer.pack("", source.entries)
    if messages:
        raise ChildFailed("; ".join(messages))
    with tempfile.TemporaryDirectory(prefix="prime-dags-", ignore_cleanup_errors=True) as name:
        scratch = Path(name).resolve()
        inputs, request, result = scratch / "in", scratch / "request.json", scratch / "result.json"
        children.copy_files(packer, "", packed, inputs)
        plain = {name: value for name, value in source.env.items() if "{{" not in value}
        python = children.interpreter(scratch, {**plain, **source.packages, "UV_COMPILE_BYTECODE": "1"})
        layout = {"dags": source.dags, "plugins": source.plugins, "files": source.files}
        request.write_text(json.dumps({**layout, "variables": dict(variables)}))
        # The settings of the caller's own Airflow would apply here, and not in the tasks.
        own = {name: value for name, value in children.own_variables().items() if not name.startswith("AIRFLOW__")}
        own["PATH"] = os.pathsep.join((str(Path(python[0]).parent), own.get("PATH", os.defpath)))  # as in a task
        command = [*python, "-c", _START, str(children.PLUGINS), str(result), str(request)]
        found = children.result_of(command, inputs, own | plain, result, IMPORT_S, "move slow work into tasks")
    facts = msgspec.json.decode(json.dumps(found).replace(f"{inputs}/", ""), type=Facts)
    if not facts.version:
        raise ChildFailed(f"Airflow is not installed; add apache-airflow==VERSION to {source.requirements}")
    if not facts.version.startswith(tuple(f"{minor}." for minor in facts.supported)):
        *others, last = facts.supported
        raise ChildFailed(f"Airflow {facts.version} is not supported; expected {', '.join(others)} or {last}")
    return facts


def _import_error(file: str, text: str) -> Problem:
    """Return the refusal of a file. text: Airflow's traceback."""
    file = posixpath.normpath(file)
    lines = re.findall(rf'File "{re.escape(file)}", line (\d+)', text)
    last = re.split(r"(?m)^(?:  .*|Traceback .*)\n", text.strip())[-1]
    cause = " ".join(last.split())
    if name := _NO_VARIABLE.search(cause):
        cause = f"add {name[1]} to variables, or set {secret_name(VARIABLE, name[1])} for this command"
    elif name := _NO_CONNECTION.search(cause):
        cure = f"set the variable {secret_name(CONNECTION, name[1])} for this command, or use the hook only in tasks"
        cause = f"it reads the Connection {name[1]}, and the import gets no secrets; {cure}"
    elif cause.startswith("ModuleNotFoundError"):
        cause += "; add its package to the requirements, or its folder to airflow.files"
    return Problem(file, int(lines[-1]) if lines else 1, 1, "", f"cannot be imported: {cause}")


def _defaults(facts: Facts, source: AirflowConfig) -> Iterator[Problem]:
    """Yield a warning for each Variable whose default has shaped a DAG. Its tasks would see a secret instead."""
    for key, (file, line) in facts.unset.items():
        if file not in facts.errors:
            text = f"reads the Variable {key} during the import, which gets no secrets, so its default applies"
            cure = f"add {key} to variables, or set {secret_name(VARIABLE, key)} for this command"
            path = posixpath.normpath(posixpath.join(source.dags, file))
            yield Problem(path, line, 1, "", f"{text}; {cure}", Severity.WARNING)


def _translation(
    dag: Dag,
    source: AirflowConfig,
    facts: Facts,
    above: tuple[tuple[str, str], ...],
    consumers: Mapping[str, Consumer],
) -> Translation:
    """Return a DAG with the executor and the config that its `this.yaml` files give a task."""
    probe = parse_job(_PROBE, dag.file, above).draft
    executor, config = (probe.task.executor, probe.task.config) if probe is not None else ("", {})
    return Translation(
        dag=dag,
        source=source,
        major=int(facts.version[0]),
        executor=executor,
        config={**source.packages, **source.env, **config},
        consumers=consumers,
    )


def _job(
    translation: Translation, namespace: str, file: str, above: tuple[tuple[str, str], ...]
) -> tuple[Defined | None, list[str]]:
    """Return the job of a DAG, or why prime would refuse it."""
    dag = translation.dag
    try:
        text = as_yaml(translation.spec(namespace))
    except ValueError as error:
        return None, [f"its schedule is not supported: {error}"]
    path = f"{file}#{dag.job}"
    problems = (one for one in parse_job(text, path, above).problems if one.severity is Severity.ERROR)
    if errors := [f"{one.key}: {one.message}" for one in problems if one.file == path]:
        return None, errors
    return Defined(path, dag.line, text, translation.assets()), []


def _warnings(dag: Dag, file: str, producers: Mapping[str, Dag]) -> Iterator[Problem]:
    for text in findings.warnings(dag, producers):
        yield Problem(file, dag.line, 1, dag.dag_id, text, Severity.WARNING)
    for name, line, text in findings.hazards(dag):
        yield Problem(name, line, 1, dag.dag_id, text, Severity.WARNING)
