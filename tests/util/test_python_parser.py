"""Python code is parsed correctly while other threads parse too."""

from __future__ import annotations

import ast
import gc
import warnings
from concurrent.futures import ThreadPoolExecutor

import pytest

from agent.util.python_parser import parse_python

FUNCTIONS = 500  # enough nodes for several collections
SOURCE = "".join(f"def load_{number}(run):\n    return [row for row in run.rows]\n" for number in range(FUNCTIONS))


def test_code_that_is_parsed_during_a_collection_does_no_harm():
    def parse_as_another_thread_would(_phase, _info):
        ast.parse("rows[0]")

    gc.callbacks.append(parse_as_another_thread_would)
    try:
        tree = parse_python(SOURCE)
    finally:
        gc.callbacks.remove(parse_as_another_thread_would)
    assert len(tree.body) == FUNCTIONS


def test_threads_leave_the_collector_and_the_warning_filters_as_they_were():
    before = gc.isenabled(), list(warnings.filters)
    with ThreadPoolExecutor(4) as pool:
        lengths = set(pool.map(lambda source: len(parse_python(source).body), [SOURCE] * 8))
    assert lengths == {FUNCTIONS}
    assert (gc.isenabled(), warnings.filters) == before


def test_a_syntax_error_is_raised_and_collections_resume():
    before = gc.isenabled()
    with pytest.raises(SyntaxError):
        parse_python("def load(")
    assert gc.isenabled() == before


def test_an_invalid_escape_gives_no_warning():
    with warnings.catch_warnings(record=True, action="always") as caught:
        parse_python(r'pattern = "\d"')
    assert caught == []
