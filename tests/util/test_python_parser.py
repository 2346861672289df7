"""Python code is parsed correctly while other threads parse too."""

from __future__ import annotations

import warnings
from concurrent.futures import ThreadPoolExecutor

import pytest

from agent.util.python_parser import parse_python

FUNCTIONS = 500
SOURCE = "".join(f"def load_{number}(run):\n    return [row for row in run.rows]\n" for number in range(FUNCTIONS))


def test_threads_leave_the_warning_filters_as_they_were():
    before = list(warnings.filters)
    with ThreadPoolExecutor(4) as pool:
        lengths = set(pool.map(lambda source: len(parse_python(source).body), [SOURCE] * 8))
    assert lengths == {FUNCTIONS}
    assert warnings.filters == before


def test_a_syntax_error_is_raised():
    with pytest.raises(SyntaxError):
        parse_python("def load(")


def test_an_invalid_escape_gives_no_warning():
    with warnings.catch_warnings(record=True, action="always") as caught:
        parse_python(r'pattern = "\d"')
    assert caught == []
