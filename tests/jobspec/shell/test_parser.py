"""The tree of a script, especially where tree-sitter's grammar differs from bash."""

import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.jobspec.shell import syntax
from agent.jobspec.shell.parser import parse
from agent.jobspec.shell.quoting import spans

TOKENS = (
    *("a", "x=", "$", "(", ")", "$(", "`", '"', "'", "\\", "\n", " ", ";", ";;", "&", "&&", "||", "|", "!", "<", ">"),
    *("<<E", "E", "<<<", "<(", "{", "}", "${", "[", "]", "((", "))", "if", "then", "else", "fi", "for", "in", "do"),
    *("done", "while", "case", "esac", "f()", "export", "#", "2>&1", "é", "\0"),
)


def shape(node):
    """Return a tree as nested tuples, with each command as one text."""
    if isinstance(node, syntax.Command):
        targets = (f"{one.operator}{one.target.value}" for one in node.redirections)
        return " ".join([*(word.value for word in node.assignments), *node.values, *targets])
    return (type(node).__name__, *map(shape, syntax.children(node)))


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("a && b > log c || d", ("AndOr", "a", "b c >log", "d")),
        ("! a | b && c", ("AndOr", ("Not", ("Pipeline", "a", "b")), "c")),
        ("a | b 2> log | c", ("Pipeline", "a", "b >log", "c")),
        ("cat <<E | psql && b\ntext\nE", ("AndOr", ("Pipeline", "cat <<text\n", "psql"), "b")),
        ("cat <<E > file\ntext\nE", "cat <<text\n >file"),
        ("> file", ">file"),
        ("a && # comment\n b", ("AndOr", "a", "b")),
        ("a 2>&-", "a >&-"),
        ("A=1 b <<< c", "A=1 b <<<c"),
        ("export A='b c' D", "export A=b c D"),
        ('[ -f a -a "$b" = c ]', "[ -f a -a $b = c ]"),
        ("x=$((1 << 3))", "x=$((1 << 3))"),
        ("((a++))", "(( ((a++))"),
        ("(a) < in > out &", ("Background", ("Redirected", ("Subshell", ("Block", "a")), "<in >out"))),
        ("until a; do b; done", ("While", ("Not", ("Block", "a")), ("Block", "b"))),
        ("for a in b c; do d; done", ("For", "for a in b c", ("Block", "d"))),
        ("case $a in b) c ;; esac", ("Case", "case $a", ("Block", "c"))),
        ("if a; then b; elif c; then d; else e; fi", ("If", *(("Block", name) for name in "abcde"))),
    ],
)
def test_statements_nest_as_in_bash(script, expected):
    parsed = parse(script)
    assert parsed.is_whole
    assert shape(parsed.body) == ("Block", expected)


@pytest.mark.parametrize("word", [r"a\ b", r'"a \" \n é"', "'a\"b'\"c'd\"e", '"a\\\nb"', '""', "a#b"])
def test_a_word_has_the_value_that_bash_passes_on(word):
    script = f"printf %s {word}"
    assert parse(script).commands[0].values[2:] == [subprocess.check_output(["bash", "-c", script], text=True)]


@pytest.mark.parametrize(
    ("script", "programs"),
    [
        ("echo `a` `b`", ["echo", "a", "b"]),
        ("a\n\\cp b c", ["a", "cp"]),
        ('echo "é $(a "$(b)")" \'$(c)\' # $(d)', ["echo", "a", "b"]),
        ("cat <<E\n$(a)\nb\nE\ncat <<'E'\n$(c)\nE", ["cat", "a", "cat"]),
    ],
)
def test_commands_are_found_wherever_bash_runs_them(script, programs):
    assert [command.program for command in parse(script).commands] == programs


@pytest.mark.parametrize(
    "script",
    ['echo "a', "$(" * 500 + "a" + ")" * 500, ")" * 60_000, "a | " * 15_000],
    ids=["unclosed", "deep", "errors", "pipes"],
)
def test_a_script_that_is_invalid_or_too_costly_is_not_whole(script):
    assert not parse(script).is_whole
    assert list(spans(script))[-1].end == len(script)


def test_a_long_list_does_not_count_as_nesting():
    assert len(parse("a && " * 5000 + "b").commands) == 5001


@given(st.lists(st.sampled_from(TOKENS), max_size=20), st.sampled_from(["", " "]))
def test_any_text_is_parsed_and_divided_without_losing_a_character(tokens, separator):
    script = separator.join(tokens)
    assert all(isinstance(command, syntax.Command) for command in parse(script).commands)
    assert "".join(script[start:end] for start, end, _context in spans(script)) == script


def test_tree_sitter_is_not_imported_until_a_script_is_parsed():
    code = "import sys, agent.cli.main, agent.jobspec.checks.job_findings; sys.exit('tree_sitter' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)
