"""Fixtures for all tests. What a fixture costs is paid by the first test that asks for it."""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from hypothesis import HealthCheck, settings

from tests.framework.docker_engine import NoEngine, OwnEngine, any_engine, own_engine, without_engine
from tests.framework.effort import examples
from tests.framework.postgresql import NoDatabase, postgresql, without_database

pytest_plugins = ["tests.framework.selection", "tests.framework.stalls"]

# Failed asserts of the shared contract say what they compared, as those of test modules do.
pytest.register_assert_rewrite("tests.executors.contract")

# How long a machine takes says nothing about a property: pytest's own limit is for what hangs.
# Where CI=true, Hypothesis would choose its own fixed examples and ignore the seed of scripts/check.
settings.register_profile(
    "any machine",
    max_examples=examples(100),
    deadline=None,
    derandomize=False,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("any machine")

# A background job ignores some signals, and its children would inherit that. They do not inherit a handler.
for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
    if signal.getsignal(number) == signal.SIG_IGN:
        signal.signal(number, signal.default_int_handler if number == signal.SIGINT else lambda *_: None)

os.environ["PRIME_AIRFLOW_CONSTRAINTS"] = "off"  # `prime init` would download them from GitHub

gc.set_threshold(10_000, 10, 10)  # with the default of 700, the collector takes a twentieth of the time


def pytest_configure(config: pytest.Config) -> None:
    """Hypothesis asks the collector what refers to its generator, and the collector does not see frozen objects."""
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed an object")


def pytest_collection_finish() -> None:
    """Modules and tests stay to the end: the collector need not look at them again and again."""
    gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """What a test marked no_cover starts is not measured either: agents take twice as long where they are."""
    measured = {}
    if item.get_closest_marker("no_cover"):
        measured = {name: os.environ.pop(name) for name in list(os.environ) if name.startswith("COVERAGE_")}
    try:
        return (yield)
    finally:
        os.environ.update(measured)


@pytest.fixture(scope="session", autouse=True)
def _no_settings_of_the_user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Commands read and write contexts, tokens and known agents: not those of whoever runs the tests."""
    with pytest.MonkeyPatch.context() as patch:
        for name in ("XDG_CONFIG_HOME", "XDG_CACHE_HOME"):
            patch.setenv(name, str(tmp_path_factory.mktemp(name)))
        yield


@pytest.fixture(scope="session")
def docker_host() -> Iterator[str]:
    """The URL of a Docker engine that has `docker_engine.IMAGE`. Skips without one; fails where CI=true."""
    with ExitStack() as stack:
        try:
            url = stack.enter_context(any_engine())
        except NoEngine as reason:
            without_engine(reason)
        yield url


@pytest.fixture(scope="session")
def postgresql_url() -> Iterator[str]:
    """The URL of a real PostgreSQL. Skips without one; fails where CI=true."""
    with ExitStack() as stack:
        try:
            url = stack.enter_context(postgresql())
        except NoDatabase as reason:
            without_database(reason)
        yield url


@pytest.fixture(scope="session")
def _own_docker_engine() -> Iterator[OwnEngine]:
    with ExitStack() as stack:
        try:
            engine = stack.enter_context(own_engine())
        except NoEngine as reason:
            without_engine(reason)
        yield engine


@pytest.fixture
def docker_engine(_own_docker_engine: OwnEngine) -> OwnEngine:
    """An engine the test may stop and kill; it runs when the test begins. Skips without one; fails where CI=true."""
    _own_docker_engine.start()
    return _own_docker_engine
