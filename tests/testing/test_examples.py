"""The tests that the example projects have pass."""

from __future__ import annotations

import pytest

from tests.cli.examples import EXAMPLES
from tests.cli.terminal import prime

pytestmark = [pytest.mark.system, pytest.mark.e2e]


@pytest.mark.parametrize("project", [".", "countries", "customers", "pipeline/shop", "warehouse"])
def test_the_tests_of_an_example_pass(project: str) -> None:
    done = prime("test", EXAMPLES / project)
    assert done.code == 0, done.out + done.err
