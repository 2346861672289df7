"""Runs the tests of one command. Tests that only compile run in this process, the others on an agent."""

from __future__ import annotations

import os
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from typing import Final

from agent.client.client import Client
from agent.jobspec.bundle import DEFAULT_EXECUTOR
from agent.jobspec.errors import PluginError, SpecError
from agent.project.environments import Environment
from agent.testing.case import Case, Scope, World
from agent.testing.compiled_tests import run_compiled
from agent.testing.job_index import JobIndex
from agent.testing.outcome import Outcome
from agent.testing.private_agent import KUBERNETES, PROCESS, PrivateAgent, only_executor
from agent.testing.run_tests import Engine, run_case
from agent.testing.sandbox import given_for, jobs_of
from executors.docker_engine.docker_context import adopt_context

SLOTS_PER_CORE: Final = 16  # tests get a quarter of them, and so as many as other work gets elsewhere


def running(environment: Environment, cases: Sequence[Case]) -> list[Case]:
    """Return the tests that need an agent, with the values of the environment."""
    placed = (_in_environment(case, environment) for case in cases)
    return [case for case in placed if case.scope is not Scope.NONE and not case.skip]


def _in_environment(case: Case, environment: Environment) -> Case:
    """Return a test with the values of an environment. Its own take precedence. A test for another one is skipped."""
    values = case.with_
    if values.environment not in ("", environment.name):
        return replace(case, skip=case.skip or f"requires `--environment {values.environment}`")
    variables = {**environment.variables, **values.variables}
    secrets = {**environment.secrets, **values.secrets}
    return replace(case, with_=replace(values, variables=variables, secrets=secrets))


@dataclass(eq=False)
class Runner:
    """The runner of a project's tests.

    Attributes:
        index: the jobs of the project.
        environment: where tests run.
        clients: returns a client for the hosts of an environment.
        at_a_time: how many tests run at a time.
        keep: keep the agent and the projects of failed tests.
        plain: a private agent runs in plain mode.
    """

    index: JobIndex
    environment: Environment
    clients: Callable[[str], Client]
    at_a_time: int
    keep: bool = False
    plain: bool = False
    kept: PrivateAgent | None = None  # a private agent that keeps running, because a test has failed

    def run(self, cases: Sequence[Case]) -> Generator[Outcome]:
        """Yield the result of each test as soon as it has ended. Closing the iterator ends the tests that run.

        Raises ClientError if there is no agent, or if it runs no tests.
        """
        with_runs = running(self.environment, cases)
        cases = [_in_environment(case, self.environment) for case in cases]
        with self._engine(with_runs) if with_runs else nullcontext() as engine:  # a private agent starts meanwhile
            yield from (run_compiled(self.index, case) for case in cases if case.scope is Scope.NONE or case.skip)
            if engine is not None:
                yield from self._run(engine(), with_runs)

    def _run(self, engine: Engine, cases: Sequence[Case]) -> Iterator[Outcome]:
        with ThreadPoolExecutor(self.at_a_time) as pool:
            futures = [pool.submit(run_case, engine, self.index, case) for case in cases]
            try:
                yield from (future.result() for future in as_completed(futures))
            finally:
                engine.stopping.set()
                pool.shutdown(cancel_futures=True)

    @contextmanager
    def _engine(self, cases: Sequence[Case]) -> Iterator[Callable[[], Engine]]:
        """Start an agent if the environment has none. Yields a function that waits until it is ready."""
        if self.environment.host:
            yield lambda: Engine(self.clients(self.environment.host), keep=self.keep)
            return
        adopt_context(os.environ)
        options = ["--tests", "--slots", str(SLOTS_PER_CORE * (os.cpu_count() or 1))]
        with PrivateAgent(*self._executors(cases), purpose="test", options=options, plain=self.plain) as agent:
            engine: Engine | None = None

            def ready() -> Engine:
                nonlocal engine
                engine = Engine(Client([agent.url]), keep=self.keep)
                return engine

            yield ready
            if engine is not None and engine.kept:
                agent.keeps = True
                self.kept = agent

    def _executors(self, cases: Sequence[Case]) -> tuple[list[str], str]:
        """Return the executors that a private agent needs, and what stands in for others."""
        own = self.environment.executor
        if own:
            return [own], ",".join(map("=".join, only_executor(own)))
        wanted = self._wanted(cases)
        others = sorted(wanted - {PROCESS, DEFAULT_EXECUTOR, KUBERNETES})  # of third parties
        if not wanted & {DEFAULT_EXECUTOR, KUBERNETES}:
            return [PROCESS, *others], f"{DEFAULT_EXECUTOR}={PROCESS},{KUBERNETES}={PROCESS}"
        # Never the user's Kubernetes: it may be production.
        return [PROCESS, DEFAULT_EXECUTOR, *others], f"{KUBERNETES}={DEFAULT_EXECUTOR}"

    def _wanted(self, cases: Sequence[Case]) -> set[str]:
        """Return the executors of all instances that run for real."""
        found = set()
        for case in cases:
            try:
                given = given_for(self.index, jobs_of(self.index, case), case)
                for address in (address for address, one in given.items() if one is World.REAL):
                    name = self.index.in_job(address.job, address.name)
                    found |= {one.executor for one in self.index.instances(address.job) if one.name == name}
            except SpecError, PluginError:
                continue  # an error of the test, which tells it
        return found
