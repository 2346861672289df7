"""The import of a namespace's DAG files: in a child process, or as a job for an agent (docs/design/dags.md)."""

from __future__ import annotations

import json
import os
import re
import tempfile
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from agent.jobspec import template
from agent.jobspec.files.airflow import AirflowConfig, outermost
from agent.jobspec.files.job_dump import plain_job
from agent.jobspec.files.kept_folders import is_within
from agent.jobspec.guarded_secrets import SENSITIVE
from agent.jobspec.python_calls import Kind
from agent.jobspec.render.launch import TASK_IMAGE
from agent.jobspec.template.errors import TemplateError
from agent.project import children
from agent.project.airflow.facts import Facts, checked_facts
from agent.project.airflow.jobs import PLUGIN, as_asset, secrets_of, secrets_read, values_template
from agent.project.airflow.rejections import AssetUse
from agent.project.airflow.surroundings import Surroundings, layout_of, surroundings_of
from agent.project.children import ChildFailed
from agent.project.sent_files import Packed, Packer
from agent.project.used_files import passwords_in
from prime._contract import DAG_ROLE, WARM_START
from prime._dag_contract import CONNECTION, DAG_FILE, VALUES_FILE, VARIABLE, job_name, secret_of_file

IMPORT_S: Final = 900  # of a whole folder; Airflow limits each file
QUEUE_S: Final = 600  # for a free slot on an agent
_START: Final = "import sys; sys.path[0] = sys.argv.pop(1); from programs.airflow.reader import main; main()"
_OF_THE_PROJECT: Final = re.compile(r"(?<![\w)])\$?\.(?:proj\.|GLOBAL__)(\w+)")


@dataclass(frozen=True)
class Imported:
    """The result of an import.

    Attributes:
        facts: None = nothing could be imported with the caller's rights.
        withheld: the Variables, Connections and environment variables that tasks get, and that it has lacked.
        denial: why it did not run on an agent although it had to.
        knows_secrets: the cluster was asked which secrets it has.
        has_several_hosts: more than one of its agents runs local processes.
        missing: the applied DAGs that it has not found although some files failed, by their jobs' names.
    """

    facts: Facts | None
    withheld: Collection[str] = ()
    denial: str = ""
    knows_secrets: bool = False
    has_several_hosts: bool = False
    missing: Mapping[str, AssetUse] = field(default_factory=dict)


@dataclass(frozen=True)
class DagImport:
    """What an import needs. variables: of project and namespace. parents: the `this.yaml` files above all DAGs."""

    packer: Packer
    namespace: str
    source: AirflowConfig
    variables: Mapping[str, str]
    parents: tuple[tuple[str, str], ...]

    @cached_property
    def packed(self) -> dict[str, Packed]:
        """The archives that tasks get. Raises ChildFailed."""
        source = self.source
        packed, messages = self.packer.pack("", source.entries)
        listed = (*source.dag_sources, source.source_of(source.plugins), *source.files, *source.mounts.values())
        suspects = (path for archive in packed.values() for path in archive.suspects)
        in_listed = {path for path in suspects if any(is_within(path, place) for place in listed if place)}
        messages += passwords_in(packed, in_listed, self.packer.project_file)
        if messages:
            raise ChildFailed("; ".join(messages))
        return packed

    @cached_property
    def sent(self) -> frozenset[str]:
        """The files that tasks get. Raises ChildFailed."""
        return frozenset(file for archive in self.packed.values() for file in archive.listing.files)

    @cached_property
    def surroundings(self) -> Surroundings:
        """Those of a task that has no nearer `this.yaml`."""
        return surroundings_of(self.source, self.sent, self.parents)

    def depending_on(self, secrets: Collection[str]) -> set[str]:
        """Return the Variables, Connections, environment variables and files that tasks get from these secrets."""
        config = self.surroundings.config
        own = {name for name, text in config.items() if not secrets_read([text]).isdisjoint(secrets)}
        own |= {path for path, entry in self.source.secret_files.items() if secret_of_file(entry) in secrets}
        return own | {name for name in secrets if name.startswith((VARIABLE, CONNECTION))}

    def has_paths_here(self) -> bool:
        """Return whether this machine can show the mounts at their paths."""
        roots = ":".join(outermost((self.source.home, *self.source.mounts, *self.source.secret_files)))
        with suppress(ChildFailed), tempfile.TemporaryDirectory(prefix="prime-dags-") as name:  # it fails on Windows
            return not children.output_of("airflow.mount_namespace", Path(name), {"PATHS": roots})
        return False

    @property
    def has_packages_here(self) -> bool:
        """Whether Airflow can be imported without the project's image."""
        return bool(self.source.requirements or os.environ.get(children.INTERPRETER))

    def run_here(self, secrets: Mapping[str, str]) -> Facts:
        """Run the reader in a child process. Raises ChildFailed, OSError."""
        if not self.has_packages_here:
            raise ChildFailed("only agents can run airflow.image; use --python locally, or add airflow.requirements")
        env = self._rendered(secrets)
        with tempfile.TemporaryDirectory(prefix="prime-dags-", ignore_cleanup_errors=True) as name:
            scratch = Path(name).resolve()
            inputs = scratch / "in"
            request = scratch / "request.json"
            result = scratch / "result.json"
            children.copy_files(self.packer, "", self.packed, inputs)
            installing = {"INSTALL": "true"} if self.source.image else {}
            config = {**env, **self.source.packages, **installing, "UV_COMPILE_BYTECODE": "1"}
            python = children.interpreter(scratch, config)
            given = {name: value for name, value in secrets.items() if name.startswith((VARIABLE, CONNECTION))}
            hidden = {name: secrets[name] for name in secrets_of(self.source, self.source.env).intersection(secrets)}
            request.write_text(json.dumps({**self._request(), "secrets": [given], "hidden": hidden}))
            # The settings of the caller's own Airflow would apply here, and not in the tasks.
            own = {name: value for name, value in children.own_variables().items() if not self._is_of_caller(name)}
            own["PATH"] = os.pathsep.join((str(Path(python[0]).parent), own.get("PATH", os.defpath)))  # as in a task
            command = [*python, "-c", _START, str(children.PLUGINS), str(result), str(request)]
            found = children.result_of(command, inputs, own | env, result, IMPORT_S, "move slow work into tasks")
        return self.facts_in(json.dumps(found).encode())

    def _is_of_caller(self, name: str) -> bool:
        return name.startswith("AIRFLOW__") or (name == "PYTHONPATH" and bool(self.source.mounts))

    def _rendered(self, secrets: Mapping[str, str]) -> dict[str, str]:
        """Return the environment variables that have a value without a run and without further secrets."""
        found = {}
        variables = self.surroundings.config if self.source.mounts else self.source.env
        for name, text in variables.items():
            if "{{" not in text:
                found[name] = text
            elif self.source.mounts:
                with suppress(TemplateError):  # the reader reports the variable if a DAG file needs it
                    value = template.render(self._with_variables(text), {"proj": self.variables, "secret": secrets})
                    found |= {} if "<no value>" in value else {name: value}
        return found

    def _with_variables(self, text: str) -> str:
        """Return a template with the folder's variables in its actions. The cluster gets them only after the import."""

        def quoted(found: re.Match[str]) -> str:
            return json.dumps(self.variables[found[1]], ensure_ascii=False) if found[1] in self.variables else found[0]

        return re.sub(r"(?s){{.*?}}", lambda action: _OF_THE_PROJECT.sub(quoted, action[0]), text)

    def _request(self, keys: Mapping[str, str] | None = None) -> dict[str, Any]:
        config = self.surroundings.config
        return {
            **layout_of(self.source, config),
            "variables": dict(self.variables),
            "keys": {name: key for name, key in (keys or {}).items() if key},
            "sensitive": SENSITIVE,
            "watched": {name: sorted(secrets_read([text])) for name, text in config.items() if "{{" in text},
        }

    def as_job(self, secrets: Mapping[str, str]) -> tuple[dict[str, Any], dict[str, bytes]]:
        """Return the keys and the assets of a job that runs the reader.

        It lacks `api`, so it can store no Variable and start no run. It inherits no hook and no notification.

        secrets: the names of those that the namespace has, each with the key of its Variable or Connection, or "".
        """
        executor, config, inherited = self.surroundings
        config = {
            name: self._with_variables(text) for name, text in config.items() if secrets_read([text]) <= {*secrets}
        }
        if executor not in ("", "process") and TASK_IMAGE in self.variables:
            config.setdefault("IMAGE", self.variables[TASK_IMAGE])
        metadata = plain_job(inherited).get("metadata", {}) if inherited is not None else {}
        placement = {key: one for key, one in metadata.get("scheduler", {}).items() if key in ("queue", "constraints")}
        own = {DAG_ROLE: Kind.DAG_IMPORT.value, WARM_START: "false", "PYTHONHASHSEED": "0"}
        keys = {
            "version": 3,
            "name": job_name(f"import-of-dags.{self.namespace}"),
            "owner": self.namespace,
            "files": list(self.source.entries),
            "task": {"name": PLUGIN, "config": config | own, **({"executor": executor} if executor else {})},
            "behavior": {"timeout": f"{IMPORT_S}s", "queue_timeout": f"{QUEUE_S}s", "retry": {"count": 0}},
            "metadata": {
                **metadata,
                "scheduler": {**placement, "priority_weight": 1000},  # a person waits for it
                "kubernetes": {**metadata.get("kubernetes", {}), "large_outputs": True},
            },
        }
        values = values_template(secrets_of(self.source, config).intersection(secrets))
        return keys, {DAG_FILE: as_asset(self._request(secrets)), VALUES_FILE: values}

    def facts_in(self, result: bytes) -> Facts:
        """Return the facts in the reader's JSON, which the project's code could have written. Raises ChildFailed."""
        try:
            facts = checked_facts(result, self.source, self.sent, self.packer.start("", ".")[0])
        except (ValueError, RecursionError) as error:
            raise ChildFailed(f"the import returned an invalid result: {error}") from None
        if not facts.version:
            where = self.source.requirements or self.source.image
            raise ChildFailed(f"Airflow is not installed; add apache-airflow==VERSION to {where}")
        if not facts.version.startswith(tuple(f"{minor}." for minor in facts.supported)):
            *others, last = facts.supported
            raise ChildFailed(f"Airflow {facts.version} is not supported; expected {', '.join(others)} or {last}")
        return facts
