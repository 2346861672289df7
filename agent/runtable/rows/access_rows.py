"""The rows of the access file: the providers of sign-on, the grants of their users, and the policy of namespaces."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from agent.runtable.rows.base_row import Count, FrozenRow, Weight
from agent.runtable.rows.catalog_rows import secret_key, tested_project
from agent.runtable.rows.grant_rows import Grant

KUBERNETES: Final = "kubernetes"  # the executor
OTHERS: Final = "*"  # the key of the policy for namespaces that have none of their own


class Issuer(FrozenRow, frozen=True):
    """A provider of OpenID Connect.

    Attributes:
        url: the exact `iss` of its tokens.
        client_id: people sign in with it; "" = none do.
        client_secret: whether the table has one, among the secrets (`client_secret_key`).
        redirects: the addresses of the console to which the provider may send a browser.
        audience: that of the tokens with which CI signs in; "" = it does not.
        name_claim: the claim that names a person; "" = the usual ones.
        ca: the certificates that have signed its own, as PEM; "" = those of the system.
    """

    url: str
    client_id: str = ""
    client_secret: bool = False
    redirects: tuple[str, ...] = ()
    audience: str = ""
    scopes: tuple[str, ...] = ("openid", "profile", "email")
    name_claim: str = ""
    ca: str = ""


class Binding(FrozenRow, frozen=True):
    """The grants of everyone for whom an issuer confirms all these claims."""

    issuer: str
    claims: dict[str, str]
    grants: tuple[Grant, ...]


class KubernetesPolicy(FrozenRow, frozen=True):
    """Where and as whom the pods of a namespace run.

    Attributes:
        namespace: of Kubernetes; "" = that of the agent's settings.
        service_accounts, pod_templates: those that a job may name.
    """

    namespace: str = ""
    service_accounts: tuple[str, ...] = ()
    pod_templates: tuple[str, ...] = ()


class DockerPolicy(FrozenRow, frozen=True):
    """What the containers of a namespace may use. volumes: the names that a job may mount."""

    volumes: tuple[str, ...] = ()


class Policy(FrozenRow, frozen=True):
    """What the jobs of a namespace may use.

    Attributes:
        run_as: the user of its tasks; "" = that of the agent's settings.
        agents: (label, value), sorted: the labels that an agent needs to run its work.
        slots: its attempts at a time. None = no limit, as in the next two.
        writes: patterns of the resources that its jobs may claim to write; None = all.
        max_memory: of each attempt, as in a job's file; "" = no limit.
    """

    executors: tuple[str, ...] = ()
    run_as: str = ""
    agents: tuple[tuple[str, str], ...] = ()
    kubernetes: KubernetesPolicy = KubernetesPolicy()
    slots: Count | None = None
    unfinished_runs: Count | None = None
    max_priority: Weight | None = None
    writes: tuple[str, ...] | None = None
    max_memory: str = ""
    docker: DockerPolicy = DockerPolicy()

    def objections(
        self, scope: str, executor: str, namespace: str = "", service_account: str = "", pod_template: str = ""
    ) -> Iterator[tuple[str, str]]:
        """Yield what the policy has against an instance: the name of the argument, and why.

        Args:
            scope: `project/namespace`, for the messages.
            namespace, service_account, pod_template: what the job names for its pods; "" = nothing.
        """
        if self is UNLISTED:
            yield "executor", f"the access file has no policy for the namespace {scope}"
            return
        pods = self.kubernetes
        used = [("executor", executor, self.executors)]
        if executor == KUBERNETES:
            used += [
                ("namespace", namespace, (pods.namespace,)),
                ("service_account", service_account, pods.service_accounts),
                ("pod_template", pod_template, pods.pod_templates),
            ]
        for key, name, allowed in used:
            if name and name not in allowed:
                what = "Kubernetes namespace" if key == "namespace" else key.replace("_", " ")
                choices = ", ".join(allowed) or "none"
                yield key, f"the policy of {scope} does not allow the {what} {name!r} (allowed: {choices})"

    def refusal(
        self, scope: str, executor: str, namespace: str = "", service_account: str = "", pod_template: str = ""
    ) -> str:
        """Return the `objections` as one text; "" = the instance may run."""
        return "; ".join(
            why for _key, why in self.objections(scope, executor, namespace, service_account, pod_template)
        )

    def volume_refusal(self, scope: str, volumes: Iterable[str]) -> str:
        """Return why a container may not mount these volumes; "" = it may."""
        name = next((name for name in volumes if name not in self.docker.volumes), "")
        choices = ", ".join(self.docker.volumes) or "none"
        return name and f"the policy of {scope} does not allow the volume {name!r} (allowed: {choices})"


UNLISTED: Final = Policy(writes=())  # of a namespace that the file does not cover: it may run and claim nothing


class Access(FrozenRow, frozen=True):
    """The applied access file. A cluster without one has the default.

    Attributes:
        namespaces: by `project/namespace`, or OTHERS. None = no namespace is restricted.
        revision: grows with each change.
    """

    issuers: dict[str, Issuer] = {}
    bindings: tuple[Binding, ...] = ()
    namespaces: dict[str, Policy] | None = None
    revision: Count = 0

    def policy(self, project: str, namespace: str) -> Policy | None:
        """Return the policy of a namespace, or None if the cluster has none."""
        if self.namespaces is None:
            return None
        return self.namespaces.get(scope_of(project, namespace)) or self.namespaces.get(OTHERS, UNLISTED)


def scope_of(project: str, namespace: str) -> str:
    """Return `project/namespace` as the access file has it. A test counts as part of the project that it tests."""
    return f"{tested_project(project) or project}/{namespace}"


def client_secret_key(issuer: str) -> str:
    """Return the key of an issuer's client secret among the secrets, which is also its context for the keyring.

    No project has the name "", so no job can read it, and no list of a project shows it.
    """
    return secret_key("", "issuers", issuer)
