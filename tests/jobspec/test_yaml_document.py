"""YAML with places: what is read, what is refused, and where it says so."""

from __future__ import annotations

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.jobspec.errors import Position, Problem, Severity, SpecError, has_errors
from agent.jobspec.yaml_document import (
    DEPTH_MAX,
    EXPANDED_MAX,
    NODES_MAX,
    PROBLEMS_MAX,
    TEXT_MAX,
    MappingNode,
    Node,
    Problems,
    Scalar,
    Sequence,
    around,
    compose,
    nearest,
    nearest_to_few,
    shorten,
)
from tests.jobspec.problems import gist


def composed(text: str) -> Node | None:
    problems = Problems()
    node = compose(text, "a.yaml", problems)
    assert problems.listed() == ()
    return node


def refused(text: str) -> list[str]:
    problems = Problems()
    compose(text, "a.yaml", problems)
    assert problems.refused
    return [str(problem) for problem in problems.listed()]


def as_data(node: Node | None) -> object:
    """Texts, lists and dictionaries, without their places."""
    if isinstance(node, MappingNode):
        return {key: as_data(entry.value) for key, entry in node.entries.items()}
    if isinstance(node, Sequence):
        return [as_data(item) for item in node.items]
    return node.text if isinstance(node, Scalar) else None


def test_scalars_keep_their_source_text() -> None:
    text = "{a: yes, b: 010, c: 2021-01-01, d: 1e3, e: '007', f: null, g: 0x1F}"
    expected = {"a": "yes", "b": "010", "c": "2021-01-01", "d": "1e3", "e": "007", "f": "null", "g": "0x1F"}
    assert as_data(composed(text)) == expected


def test_every_node_knows_its_place() -> None:
    root = composed("a: 1\nb:\n  - x\n  - c: ü: no\n".replace("ü: no", "ü"))
    assert isinstance(root, MappingNode)
    entry = root.entries["b"]
    assert entry.position == Position("a.yaml", 2, 1)
    assert isinstance(entry.value, Sequence)
    assert [item.position[1:] for item in entry.value.items] == [(3, 5), (4, 5)]


def test_only_plain_nulls_are_null() -> None:
    root = composed("[~, null, '', 'null', !!str null, ]")
    assert isinstance(root, Sequence)
    assert [item.plain for item in root.items if isinstance(item, Scalar)] == [True, True, False, False, False]


@pytest.mark.parametrize("text", ["", "# only a comment\n", "\ufeff"])
def test_an_empty_text_is_no_document_and_no_error(text: str) -> None:
    assert composed(text) is None


def test_a_byte_order_mark_is_skipped() -> None:
    assert as_data(composed("\ufeffa: 1")) == {"a": "1"}


def test_a_key_given_twice_is_an_error_at_the_second_one() -> None:
    assert list(map(gist, refused("a: 1\nb:\n  c: 1\n  c: 2\na: 3\n"))) == [
        "a.yaml:4:3 'c'",
        "a.yaml:5:1 'a'",
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "a: [1, 2\nb: 3\n",
            "a.yaml:2:2",
        ),
        ("a: b: c\n", "a.yaml:1:5"),
        ("a: 'x\n", "a.yaml:2:1"),
        ("%YAML 2.0\n---\na\n", "a.yaml:1:1"),
        ("a: 1\n---\nb: 2\n", "a.yaml:2:1"),
        ("a: x\x00y\n", "a.yaml:1:5"),
        ("a: 1\nb: \ud800\n", "a.yaml:2:4"),
        ("a: *b\n", "a.yaml:1:4"),
        ("a: &b [1, *b]\n", "a.yaml:1:11"),
        ("a: !secret x\n", "a.yaml:1:4 '!secret'"),
        ("a: !!set {x}\n", "a.yaml:1:4 'tag:yaml.org,2002:set'"),
        ("? [a]\n: 1\n", "a.yaml:1:3"),
        ("<<: x\n", "a.yaml:1:5: <<"),
    ],
)
def test_what_cannot_be_read_is_refused_where_it_stands(text: str, message: str) -> None:
    assert list(map(gist, refused(text))) == [message]


def test_aliases_stand_for_what_they_refer_to() -> None:
    assert as_data(composed("a: &x {k: v}\nb: *x\nc: &y 1\nd: [*y, *y]")) == {
        "a": {"k": "v"},
        "b": {"k": "v"},
        "c": "1",
        "d": ["1", "1"],
    }


def test_merge_keys_give_what_the_mapping_does_not_say_itself() -> None:
    text = "base: &b {x: 1, y: 2}\nmore: &m {y: 3, z: 4}\nall:\n  <<: [*b, *m]\n  x: own\n"
    root = as_data(composed(text))
    assert isinstance(root, dict)
    assert root["all"] == {"x": "own", "y": "2", "z": "4"}


def test_a_quoted_merge_key_is_a_key_like_any_other() -> None:
    assert as_data(composed("'<<': 1")) == {"<<": "1"}


def test_an_alias_bomb_is_refused_at_once() -> None:
    """P12: nine lines that stand for a billion values."""
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{i}: &a{i} [{', '.join([f'*a{i - 1}'] * 10)}]" for i in range(1, 9)]
    started = time.process_time()
    (message,) = refused("\n".join(lines))
    assert f"more than {NODES_MAX} values" in message
    assert time.process_time() - started < 5


def test_depth_is_bounded_without_aliases_and_with_them() -> None:
    """P12: and no text can exhaust the stack."""
    assert f"deeper than {DEPTH_MAX} levels" in refused("[" * 100_000)[0]
    assert f"deeper than {DEPTH_MAX} levels" in refused("[" * 100 + "]" * 100)[0]
    deep = "[" * (DEPTH_MAX - 1) + "x" + "]" * (DEPTH_MAX - 1)
    assert composed(deep) is not None
    assert f"*d makes the document deeper than {DEPTH_MAX} levels" in refused(f"- &d {deep}\n- [[*d]]\n")[0]


def test_a_text_over_the_limit_is_not_read() -> None:
    """P12."""
    (found,) = refused("x" * (TEXT_MAX + 1))
    assert found.startswith("a.yaml:1:1: ")
    assert str(TEXT_MAX) in found


def test_problems_are_bounded_and_say_how_many_are_not_shown() -> None:
    """P12."""
    problems = Problems()
    for line in range(1, PROBLEMS_MAX + 11):
        problems.add(Position("a.yaml", line, 1), "k", "warned", Severity.WARNING)
    problems.add(Position("a.yaml", 1, 1), "k", "warned", Severity.WARNING)
    assert not has_errors(problems.listed())
    problems.add(Position("a.yaml", 1, 1), "k", "wrong")
    listed = problems.listed()
    assert len(listed) == PROBLEMS_MAX + 1
    assert listed[-1].message.startswith("11 ")
    assert listed[-1].severity is Severity.ERROR, "an error that is not listed still shows as one"


def test_the_same_problem_is_listed_once_and_all_in_the_order_of_the_text() -> None:
    problems = Problems()
    for line in (3, 1, 3, 2):
        problems.add(Position("a.yaml", line, 1), "k", "wrong")
    assert [problem.line for problem in problems.listed()] == [1, 2, 3]


def test_a_problem_reads_as_place_key_and_message() -> None:
    assert str(Problem("a.yaml", 3, 7, "task.name", "is missing")) == "a.yaml:3:7: task.name: is missing"
    assert str(Problem("a.yaml", 1, 1, "", "is empty")) == "a.yaml:1:1: is empty"


def test_a_refused_document_reads_as_its_errors_and_carries_every_problem() -> None:
    wrong = Problem("a.yaml", 1, 1, "k", "is wrong")
    warned = Problem("a.yaml", 2, 1, "l", "does nothing", Severity.WARNING)
    refused = SpecError((wrong, warned))
    assert (str(refused), refused.problems) == ("a.yaml:1:1: k: is wrong", (wrong, warned))


def test_the_nearest_known_word_is_suggested() -> None:
    assert nearest("onwer", ["owner", "name"]) == "; did you mean 'owner'? Known: name, owner"
    assert nearest("x", ["load", "load"]) == "; known: load"  # several projects have that job
    assert nearest("SCHEDULE", ["schedule"]) == "; did you mean 'schedule'? Known: schedule"
    assert nearest("desc", ["description", "window"]) == "; did you mean 'description'? Known: description, window"
    assert nearest("", ["owner"]) == "; known: owner"
    assert nearest("zzz", ["owner"]) == "; known: owner"
    assert nearest("zzz", []) == "; known: none"


def test_of_ten_thousand_words_the_nearest_is_found_among_those_that_share_most_letters() -> None:
    """It is looked for while an agent has other things to do."""
    known = [f"daily-{number}" for number in range(10_000)] + ["weekly-report"]
    assert nearest("weekly-repotr", known) == "; did you mean 'weekly-report'?"
    assert nearest("daily_8765", known).startswith("; did you mean 'daily-8765'?")
    assert nearest("zzz", known) == ""


def test_who_has_many_unknown_words_has_not_misspelt_them() -> None:
    assert nearest_to_few(["onwer", "nmae"], ["owner"]) == {
        word: nearest(word, ["owner"]) for word in ("onwer", "nmae")
    }
    many = [f"onwer{number}" for number in range(10)]
    assert nearest_to_few(many, ["owner"]) == dict.fromkeys(many, "")
    assert nearest("zzz", [f"k{i:02}" for i in range(60)]) == ""


def test_long_texts_are_cut_in_messages() -> None:
    assert shorten("x" * 100) == repr("x" * 77 + "...")


def test_what_is_told_of_a_text_grows_with_its_problems_and_not_with_its_lines() -> None:
    name = "x" * 9_000
    problem = Problem("a.yaml", 1, 1, f"params.{name}.type", f"{name} is wrong; use another")
    assert len(str(problem)) < 4_500
    assert problem.key.startswith("params.xx")
    assert problem.key.endswith("xx.type")
    assert problem.message.endswith("use another")


@given(length=st.integers(0, 1_000), data=st.data())
def test_of_a_long_line_is_quoted_what_stands_around_a_column(length: int, data: st.DataObject) -> None:
    line = "".join(chr(0x4E00 + number) for number in range(length))
    column = data.draw(st.integers(1, length + 1))
    part, place = around(line, column)
    assert len(part) <= 170
    assert part[place - 1 :][:1] == line[column - 1 :][:1]
    assert part == line or "..." in part


@pytest.mark.parametrize("value", ["@daily", "* * * * *", "*/5 * * * *", "`shop.raw.orders`", "{{ .DSTART }}"])
def test_a_value_that_needs_quotes_is_reported_as_such(value: str) -> None:
    for text in (f"schedule:\n  interval: {value}\n", f"\ufefflist:\r\n- {value}\r\n"):
        assert any("in quotes" in message for message in refused(text))


def test_a_value_with_a_colon_in_it_needs_quotes() -> None:
    assert any("in quotes" in message for message in refused("a:\n  SCRIPT: echo rows: 3\n"))
    assert not any("in quotes" in message for message in refused("a: b\n  c: d\n"))


def test_other_errors_do_not_ask_for_quotes() -> None:
    assert not any("in quotes" in message for message in refused("a: 'b\nc: d\n") + refused("a:\n\tb: c\n"))


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("a: one two\n", ()),
        ("a: |\n  one\n  two\n", ()),
        ("\ufeffa: é\n  two # a comment\n", ("é", "  two")),
        ("a: >\n  one\n  two\n", ("  one", "  two")),
        ("a: >\r\n  one\r\n  two", ("  one", "  two")),
    ],
)
def test_a_folded_text_keeps_its_lines(text, lines):
    assert composed(text).entries["a"].value.folded_lines == lines


@pytest.mark.parametrize(
    "text",
    [
        "run: ! grep -q ERROR export.log",
        'run: ! "$CHECK"',
        "run: ! [ -f done ]",
        "run: !grep -q ERROR export.log",
        "env: {MOOD: ! wow}",
        "env:\n  NOTE: &more to come",
        "config:\n  PASSWORD: &s3cret\n  USER: me",
        "[&word ]",
    ],
)
def test_a_start_that_yaml_would_remove_from_a_value_needs_quotes(text: str) -> None:
    (message,) = refused(text)
    assert "in quotes" in message


@pytest.mark.parametrize(
    "text",
    [
        "run: '! grep -q ERROR export.log'",
        "run: |\n  ! grep -q ERROR export.log",
        "env: {A: &region eu, B: *region}",
        "env: {A: &nothing , B: *nothing}",
        "env: {A: &unused 'eu'}",
        "env: &unused {A: eu}",
        "config: {DATASET: &unused playground}",
        "[env, [&unused eu]]",
        "&unused eu",
    ],
)
def test_quoted_values_and_real_anchors_are_accepted(text: str) -> None:
    assert composed(text) is not None


@pytest.mark.parametrize("anchored", ["{}", "[{}]", "{{? {} : a}}"], ids=["string", "list", "key"])
def test_p12_aliases_of_a_long_text_are_refused_at_the_first_one_over_the_limit(anchored: str) -> None:
    length = EXPANDED_MAX // 100
    head = f"- &text {anchored.format('x' * length)}\n"
    assert composed(head + "- *text\n" * 98) is not None
    (message,) = refused(head + "- *text\n" * 1000)
    assert message.startswith(("a.yaml:100:3: ", "a.yaml:101:3: "))
    assert str(EXPANDED_MAX) in message
