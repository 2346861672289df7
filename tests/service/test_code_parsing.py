"""Large sources are parsed in a child process, with the same results."""

import ast
import sys

import pytest

from agent.service.jobs.code.parsing import INLINE_BYTES_MAX, globals_read, syntax_tree

PADDING = b"#" * INLINE_BYTES_MAX
SOURCE = "RATES = {'é': (1.5, 2j, b'x', ..., None)}\ndef rate(day): return RATES[day] * SHARE\n".encode() + PADDING


def test_a_large_source_has_the_same_tree_and_names(caplog):
    expected = ast.dump(ast.parse(SOURCE), include_attributes=True)
    assert ast.dump(syntax_tree(SOURCE), include_attributes=True) == expected
    assert globals_read(SOURCE) == {"RATES", "SHARE"}
    with pytest.raises(SyntaxError):
        syntax_tree(SOURCE + b"\n(")
    assert not caplog.records


@pytest.mark.parametrize("python", ["/missing/python", "false"])
def test_the_agent_parses_the_source_itself_if_the_child_fails(python, monkeypatch, caplog):
    monkeypatch.setattr(sys, "executable", python)
    assert globals_read(SOURCE) == {"RATES", "SHARE"}
    assert [record.levelname for record in caplog.records] == ["WARNING"]
