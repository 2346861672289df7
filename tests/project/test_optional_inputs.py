"""Folders that a script searches, and finds nothing in if they are missing."""

import pytest

from agent.project.checks.optional_inputs import optional_inputs


@pytest.mark.parametrize(
    "script",
    [
        "for folder, _, names in os.walk('data'): load(names)",
        "find data -name '*.csv' | xargs load",
        'count=$(find "./data/" -type f | wc -l)',
    ],
)
def test_a_folder_that_a_script_searches_is_an_input(script: str) -> None:
    assert optional_inputs(script) == ("data",)


@pytest.mark.parametrize(
    "script",
    [
        "echo could not find data -name it",
        "mkdir -p data\nfind data -type f",
        "find /srv/data -type f",
        "find . -name '*.csv'",
        "os.makedirs('data')\nos.walk('data')",
    ],
)
def test_other_folders_are_not_inputs(script: str) -> None:
    assert optional_inputs(script) == ()
