"""Python's parser, without stalling the event loop.

The parser holds the GIL until it returns, even in a thread, which takes over a second for a megabyte of literals. Large
sources are therefore parsed in a child process. Unpickling its result releases the GIL at each read from the pipe.
"""

from __future__ import annotations

import ast
import gc
import logging
import pickle
import subprocess
import symtable
import sys
from collections.abc import Callable
from typing import Final, cast

from agent.util.python import python_command
from agent.util.python_parser import parse_python

log = logging.getLogger(__name__)

INLINE_BYTES_MAX: Final = 48 * 1024
_PICKLE_DEPTH: Final = 10_000  # pickling needs several frames for each level of a tree


def syntax_tree(source: bytes) -> ast.Module:
    """Parse a file. Blocks, and raises what `ast.parse` raises."""
    return _analyse(parse_python, source)


def globals_read(source: bytes) -> frozenset[str]:
    """Return the global names that some code reads. Blocks, and raises what `ast.parse` raises."""
    return _analyse(_globals_read, source)


def _globals_read(source: bytes) -> frozenset[str]:
    names = set()
    scopes = [symtable.symtable(source.decode(), "", "exec")]
    for scope in scopes:  # grows in the loop
        scopes += scope.get_children()
        for symbol in scope.get_symbols():
            if symbol.is_referenced() and symbol.is_global():
                names.add(symbol.get_name())
    return frozenset(names)


def _analyse[T](analysis: Callable[[bytes], T], source: bytes) -> T:
    if len(source) <= INLINE_BYTES_MAX:
        return analysis(source)
    try:
        result = _in_child(analysis, source)
    except (OSError, EOFError, pickle.UnpicklingError) as error:  # a stall is better than a different fingerprint
        log.warning("the parser process failed; parsing a large file in the agent", extra={"error": str(error)})
        return analysis(source)
    if isinstance(result, Exception):
        raise result
    return cast("T", result)


def _in_child(analysis: Callable[[bytes], object], source: bytes) -> object:
    """Return the result of an analysis, or its exception."""
    command = python_command(__name__)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as child:
        assert child.stdin is not None
        assert child.stdout is not None
        with child.stdin:
            pickle.dump((analysis, source), child.stdin)
        return pickle.load(child.stdout)  # noqa: S301  from our own child, which never runs the source


def _serve() -> None:
    gc.disable()
    analysis, source = pickle.load(sys.stdin.buffer)  # noqa: S301  from the agent
    try:
        result = analysis(source)
    except Exception as error:  # the agent raises it
        result = error
    sys.setrecursionlimit(_PICKLE_DEPTH)
    pickle.dump(result, sys.stdout.buffer)


if __name__ == "__main__":
    _serve()
