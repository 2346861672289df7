"""The DAG files of a namespace. The facts of their import become jobs, refusals and warnings."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.files.job import parse_job
from agent.project.airflow import findings, loops, receivers, watchers
from agent.project.airflow.consumers import Consumer, consumers_of, histories_of, updated_by
from agent.project.airflow.facts import Dag, Facts
from agent.project.airflow.image_paths import path_warnings
from agent.project.airflow.imports import DagImport, Imported
from agent.project.airflow.jobs import Translation, defaults_of, secrets_read
from agent.project.airflow.receivers import Receiver
from agent.project.airflow.rejections import AssetUse, linked_refusals, use_of
from agent.project.airflow.settings import setting_warnings
from agent.project.airflow.surroundings import surroundings_of
from agent.project.children import ChildFailed
from agent.project.jobs_files import Defined, as_yaml
from agent.util.text import listed
from prime._dag_contract import CONNECTION, VARIABLE, secret_name

VARIABLES_SHOWN: Final = 100
_OTHER_MAILERS: Final = ("AIRFLOW__EMAIL__EMAIL_BACKEND", "AIRFLOW__EMAIL__EMAIL_CONN_ID")
_NO_VARIABLE: Final = re.compile(r"Variable (\S+) (?:does not exist|not found)")
_NO_CONNECTION: Final = re.compile(r"The conn_id `(.+?)` isn't defined")

Parents = Callable[[str], tuple[tuple[str, str], ...]]
"""Returns the `this.yaml` files above a file of the project."""
Importing = Callable[[DagImport], Imported]
"""Runs an import. Raises ChildFailed, OSError."""


@dataclass(slots=True)
class DagFolder:
    """The result of a folder of DAG files. Its errors concern single DAGs or files, and do not stop the other jobs.

    Attributes:
        jobs: each with the `this.yaml` files that apply to it.
        dag_ids: by the paths of the jobs.
        problems: refusals and warnings. The key of one is its DAG, or "" for a whole file.
        secrets: the Variables and Connections that the DAGs seem to need, by the names of their secrets.
        triggers: the digests of its asset watchers' triggers.
        unread: the folder, if none of its files could be read; else "".
        unchecked: the DAGs, files or folders that only an agent could import. They are left out.
        denial: why no agent has done that.
    """

    jobs: list[tuple[Defined, tuple[tuple[str, str], ...]]] = field(default_factory=list)
    dag_ids: dict[str, str] = field(default_factory=dict)
    problems: list[Problem] = field(default_factory=list)
    secrets: set[str] = field(default_factory=set)
    triggers: set[str] = field(default_factory=set)
    unread: str = ""
    unchecked: list[str] = field(default_factory=list)
    denial: str = ""

    @property
    def errors(self) -> list[Problem]:
        """The refusals."""
        return [problem for problem in self.problems if problem.severity is Severity.ERROR]


def read_dags(
    order: DagImport, parents: Parents, importing: Importing | None, others: Mapping[str, DagFolder]
) -> DagFolder:
    """Import the DAG files of a namespace. Raises only ClientError.

    Args:
        importing: None = here, without secrets.
        others: the namespaces that have been read before.
    """
    order = _without_ignored(order)
    folder = order.source.dag_sources[0]
    try:
        imported = importing(order) if importing is not None else Imported(order.run_here({}))
        if imported.facts is None:
            return DagFolder(unchecked=[*order.source.dag_sources], denial=imported.denial)
        try:
            result = _translated(order, imported, imported.facts, parents, others)
        except (LookupError, TypeError, OverflowError) as error:  # formulas and conditions can have any shape
            raise ChildFailed(f"the import returned an invalid result: {error!r}") from error
    except (ChildFailed, OSError) as error:
        return DagFolder(problems=[Problem(folder, 1, 1, "", str(error))], unread=folder)
    result.problems += _unsent_mails(order, imported, result, has_secrets=importing is not None)
    return result


def _without_ignored(order: DagImport) -> DagImport:
    """Return an import without the mounts and files that a `.primeignore` lists. The folder of the DAGs stays."""
    source = order.source
    if not source.mounts:
        return order
    ignored = {entry for entry in (*source.mounts.values(), *source.files) if order.packer.is_ignored("", entry)}
    mounts = {
        target: path
        for target, path in source.mounts.items()
        if path not in ignored or source.is_kept(path) or path == source.dag_sources[0]
    }
    files = tuple(path for path in source.files if path not in ignored)
    return replace(order, source=replace(source, mounts=mounts or source.mounts, files=files))


@dataclass(frozen=True, slots=True)
class _Links:
    """How the accepted DAGs of a namespace are linked through assets. `Translation` describes the attributes.

    producers: a DAG for each asset in a schedule that something updates, or that the project declares as external.
    """

    publishers: Sequence[watchers.Publisher]
    receivers: Sequence[Receiver]
    consumers: Mapping[str, Consumer]
    producers: Mapping[str, Dag]
    histories: frozenset[str] | None

    @classmethod
    def of(cls, dags: Sequence[Dag], version: str, order: DagImport) -> _Links:
        publishers = watchers.publishers_of(dags)
        dags = [*dags, *publishers]
        names = order.source.external_assets
        external = receivers.receivers_of(order.namespace, dags, names)
        consumers = consumers_of([*dags, *external])
        awaited = {name for one in consumers.values() for name in one.assets}
        producers = {name: dag for dag in dags for task in dag.tasks.values() for name in updated_by(task, awaited)}
        producers |= receivers.declared(external, names)
        return cls(publishers, external, consumers, producers, histories_of(dags) if version.startswith("3.") else None)

    @property
    def generated(self) -> list[watchers.Publisher | Receiver]:
        """The made-up DAGs."""
        return [*self.publishers, *self.receivers]


@dataclass(frozen=True, slots=True)
class _Parts:
    """What the jobs of a namespace's DAGs are made from. unsure: the files that are not checked."""

    order: DagImport
    facts: Facts
    parents: Parents
    unsure: set[str]

    def above(self, dag: Dag) -> tuple[tuple[str, str], ...]:
        """Return the files whose keys the jobs of a DAG inherit."""
        file = _file_of(dag, self.order.source)
        return (*self.parents(file), (f"{file}#{dag.job}", defaults_of(self.order.source)))

    def jobs(self, dag: Dag, links: _Links) -> tuple[list[Defined], list[str]]:
        """Return the result of `_jobs` for a DAG."""
        order = self.order
        above = self.above(dag)
        own = loops.unrolled(findings.as_honoured(dag, order.source))
        hosted = (one for one in links.generated if one.host.dag_id == dag.dag_id)
        translations = [_translation(one, order, self.facts, above, links) for one in (own, *hosted)]
        return _jobs(translations, order.namespace, _file_of(dag, order.source), above)


def _accepted(
    parts: _Parts, refusals: dict[str, list[str]], missing: Mapping[str, AssetUse]
) -> tuple[_Links, dict[str, list[Defined]]]:
    """Return the links and the jobs of the DAGs that can be applied together, and add the others to `refusals`."""
    facts = parts.facts
    while True:
        accepted = [dag for dag in facts.dags if not refusals[dag.dag_id]]
        links = _Links.of([*map(loops.unrolled, accepted)], facts.version, parts.order)
        has_histories = links.histories is not None
        uses = {dag.dag_id: use_of(dag, has_histories=has_histories) for dag in facts.dags if refusals[dag.dag_id]}
        linked = linked_refusals({**missing, **uses}, accepted, links.generated, links.consumers)
        further = {dag_id: [text] for dag_id, text in linked.items()}
        if not further:
            made = {dag.dag_id: parts.jobs(dag, links) for dag in accepted if parts.unsure.isdisjoint(dag.sources)}
            further = {dag_id: errors for dag_id, (_made, errors) in made.items() if errors}
            if not further:
                return links, {dag_id: jobs for dag_id, (jobs, _errors) in made.items()}
        refusals.update(further)


def _translated(
    order: DagImport, imported: Imported, facts: Facts, parents: Parents, others: Mapping[str, DagFolder]
) -> DagFolder:
    source = order.source
    result = DagFolder(secrets={*facts.keys}, denial=imported.denial)
    unsure = {file for name in imported.withheld for file in facts.read.get(name, ())} if imported.denial else set()
    errors_of_files = {file: text for file, text in facts.errors.items() if file not in unsure}
    result.problems += (_import_error(file, text, source, imported) for file, text in errors_of_files.items())
    result.problems += _lacks(facts, source, imported, unsure)
    result.problems += path_warnings(order.packer, source)
    result.problems += setting_warnings(order.packer.start("", ".")[0], source, order.sent, facts.version)
    result.unchecked += sorted(unsure.difference(*(dag.sources for dag in facts.dags)))
    elsewhere = {digest: name for name, other in others.items() for digest in other.triggers}
    refusals = {dag.dag_id: [*findings.refusals(dag), *watchers.refusals(dag, elsewhere)] for dag in facts.dags}
    parts = _Parts(order, facts, parents, unsure)
    links, jobs = _accepted(parts, refusals, imported.missing)
    result.triggers = {one.watcher.digest for one in links.publishers}
    for dag in facts.dags:
        dag = findings.as_honoured(dag, source)
        file = _file_of(dag, source)
        if not unsure.isdisjoint(dag.sources):
            result.unchecked.append(dag.dag_id)
            continue
        errors = refusals[dag.dag_id]
        if not errors:
            result.jobs += ((job, parts.above(dag)) for job in jobs[dag.dag_id])
            result.dag_ids |= {job.path: dag.dag_id for job in jobs[dag.dag_id]}
        result.problems += (Problem(file, dag.line, 1, dag.dag_id, text) for text in errors)
        result.problems += () if errors else _warnings(dag, file, links, int(facts.version[0]))
        result.secrets.update(dag.secrets)
    for name in receivers.unknown(links.receivers, source.external_assets):
        text = f"airflow.external_assets lists {name}, but no accepted DAG uses an asset with that name or URI"
        result.problems.append(Problem(source.dag_sources[0], 1, 1, "", text, Severity.WARNING))
    if imported.has_several_hosts and source.workspace is None:
        result.problems += _unshared_files(order, facts, result)
    return result


def _file_of(dag: Dag, source: AirflowConfig) -> str:
    return source.source_of(posixpath.normpath(posixpath.join(source.dags, dag.file)))


def _unshared_files(order: DagImport, facts: Facts, folder: DagFolder) -> Iterator[Problem]:
    """Yield one warning if the local tasks of a run can land on several agents, and no file says that they may."""
    with_several_tasks = {dag.dag_id for dag in facts.dags if len(dag.tasks) > 1}
    for job, parents in folder.jobs:
        if folder.dag_ids[job.path] not in with_several_tasks:
            continue
        if surroundings_of(order.source, order.sent, parents).executor not in ("", "process"):
            continue
        if "behavior.workspace" in parse_job(job.text, job.path, parents).positions:
            continue
        text = (
            "a run's tasks may use different agents, so a task may not find a file that another task left in /tmp, "
            f"or read an old one. Add `workspace: true` under `airflow` in {order.packer.project_file} "
            "to keep each run on one agent, "
            "or `workspace: false` if tasks do not share files"
        )
        yield Problem(order.source.dag_sources[0], 1, 1, "", text, Severity.WARNING)
        return


def _unsent_mails(order: DagImport, imported: Imported, folder: DagFolder, *, has_secrets: bool) -> Iterator[Problem]:
    """Yield one warning for the DAGs with `email_on_failure` and without a mail server.

    has_secrets: the import has had the secrets, or knows which of them it has lacked.
    """
    assert imported.facts is not None
    needed = imported.facts.mail_needs
    is_connection = needed.startswith(CONNECTION)
    is_unknown = is_connection and (not has_secrets or bool(imported.denial))
    if not needed or needed in imported.withheld or is_unknown:
        return
    mailing = {dag.dag_id for dag in imported.facts.dags if any(task.mails for task in dag.tasks.values())}
    unserved = []
    for job, parents in folder.jobs:
        if (dag_id := folder.dag_ids[job.path]) in mailing:
            config = surroundings_of(order.source, order.sent, parents).config
            unserved += [dag_id] if config.keys().isdisjoint((needed, *_OTHER_MAILERS)) else []
    if unserved:
        cure = f"use `prime secret set {needed}`" if is_connection else f"set {needed} in airflow.env"
        text = f"email_on_failure sends nothing, because no mail server is configured; {cure}. DAGs: {listed(unserved)}"
        yield Problem(order.source.dag_sources[0], 1, 1, "", text, Severity.WARNING)


def _import_error(file: str, text: str, source: AirflowConfig, imported: Imported) -> Problem:
    """Return the refusal of a file. text: Airflow's traceback."""
    lines = re.findall(rf'File "{re.escape(file)}", line (\d+)', text)
    last = re.split(r"(?m)^(?:  .*|Traceback .*)\n", text.strip())[-1]
    cause = " ".join(last.split())
    lacks_value = _NO_VARIABLE.search(cause) or _NO_CONNECTION.search(cause)
    for pattern, prefix in ((_NO_VARIABLE, VARIABLE), (_NO_CONNECTION, CONNECTION)):
        if key := pattern.search(cause):
            cause = "the file reads {}, which is not set during import; {}".format(
                *_lack(secret_name(prefix, key[1]), key[1], source, imported)
            )
    if cause.startswith("ModuleNotFoundError"):
        place = "airflow.mounts and PYTHONPATH" if source.mounts else "airflow.files"
        cause += f"; add its package to the requirements, or its folder to {place}"
    if source.upgraded_from and imported.facts is not None and not lacks_value:
        cause += f". This code targets Airflow {source.upgraded_from} and may need changes for {imported.facts.version}"
    return Problem(file, int(lines[-1]) if lines else 1, 1, "", f"cannot be imported: {cause}")


def _lack(name: str, key: str, source: AirflowConfig, imported: Imported) -> tuple[str, str]:
    """Return what to call a value that the import has lacked, and the cure. name: that of its secret or variable."""
    kinds = {VARIABLE: "the Variable", CONNECTION: "the Connection", "": "the environment variable"}
    what = next(f"{kind} {key}" for prefix, kind in kinds.items() if name.startswith(prefix))
    plain = f"add {key} to variables, or " if name.startswith(VARIABLE) and name not in imported.withheld else ""
    if not source.mounts:
        return (
            what,
            f"{plain}set {name} in your environment, or use airflow.mounts so that imports can read secrets",
        )
    if imported.knows_secrets:
        secret = min(secrets_read([source.env.get(name, "")]), default=name)
        return what, f"{plain}set it with `prime secret set {secret}`"
    return what, f"use `job validate --secrets FILE` or set {name} (`job apply` uses the cluster's secrets)"


def _lacks(facts: Facts, source: AirflowConfig, imported: Imported, unsure: Collection[str]) -> Iterator[Problem]:
    """Yield warnings for the values that the import has read, and that can be others in tasks.

    The Variables that nobody has set share one warning. unsure: the files that are not checked.
    """
    unset: dict[str, Problem] = {}
    for name, files in facts.read.items():
        is_withheld = name in imported.withheld and name not in os.environ
        if name not in facts.lacking and not is_withheld:
            continue
        key = facts.keys.get(name, name)
        what, cure = _lack(name, key, source, imported)
        text = f"reads {what}, which is not set during import, so the DAG is built with a default; {cure}"
        for file, line in files.items():
            has_refusal = name in facts.keys and file in facts.errors
            if has_refusal or file in unsure:
                continue
            warning = Problem(file, line, 1, "", text, Severity.WARNING)
            if name.startswith(VARIABLE) and not is_withheld:
                unset.setdefault(key, warning)
            else:
                yield warning
    if len(unset) <= 1:
        yield from unset.values()
        return
    first = next(iter(unset.values()))
    cure = _lack(f"{VARIABLE}NAME", "NAME", source, imported)[1]
    names = listed(sorted(unset), VARIABLES_SHOWN)
    text = f"{len(unset)} Variables are not set during import, so the DAGs use their defaults: {names}; {cure}"
    yield Problem(first.file, first.line, 1, "", text, Severity.WARNING)


def _translation(
    dag: Dag,
    order: DagImport,
    facts: Facts,
    above: tuple[tuple[str, str], ...],
    links: _Links,
) -> Translation:
    """Return a DAG with the executor and the config that its `this.yaml` files give a task."""
    executor, config, _inherited = surroundings_of(order.source, order.sent, above)
    return Translation(
        dag=dag,
        source=order.source,
        major=int(facts.version[0]),
        minor=int(facts.version.split(".")[1]),
        executor=executor,
        config=config,
        consumers=links.consumers,
        histories=links.histories,
        publishers=[*watchers.serving(dag, links.publishers), *receivers.serving(dag, links.receivers)],
    )


def _jobs(
    translations: Sequence[Translation], namespace: str, file: str, above: tuple[tuple[str, str], ...]
) -> tuple[list[Defined], list[str]]:
    """Return the job of a DAG with its companions, publishers and receivers, or why prime would refuse one of them."""
    jobs = []
    for translation in translations:
        try:
            specs = [translation.spec(namespace), *translation.companions(namespace)]
        except ValueError as error:
            return [], [f"the DAG's schedule is not supported: {error}"]
        assets = translation.assets()
        jobs += [Defined(f"{file}#{spec['name']}", translation.dag.line, as_yaml(spec), assets) for spec in specs]
    for job in jobs:
        problems = (one for one in parse_job(job.text, job.path, above).problems if one.severity is Severity.ERROR)
        if errors := [f"{one.key}: {one.message}" for one in problems if one.file == job.path]:
            return [], errors
    return jobs, []


def _warnings(dag: Dag, file: str, links: _Links, major: int) -> Iterator[Problem]:
    for text in (*findings.warnings(dag, links.producers), *watchers.warnings(dag, links.publishers)):
        yield Problem(file, dag.line, 1, dag.dag_id, text, Severity.WARNING)
    for name, line, text in findings.hazards(dag, major):
        yield Problem(name, line, 1, dag.dag_id, text, Severity.WARNING)
