"""Which edits change the code of a job."""

from __future__ import annotations

import ast
import json
from collections.abc import Mapping
from typing import Any

import pytest

from agent.jobspec.files.job import parse_job
from agent.jobspec.files.plugin import BUILTIN
from agent.plugins import shipped
from agent.service.jobs.code import prints
from agent.service.jobs.code.fingerprints import Fingerprint, Fingerprinter, changed_parts
from agent.service.jobs.code.python_modules import ModuleParser
from agent.service.jobs.code.sources import FileSet, Source, Sources
from agent.service.jobs.code.versions import Version
from prime._contract import CALL, call_text

PLUGINS = {**BUILTIN, **shipped()}
NOTHING: Mapping[str, str] = {}


def code(
    keys: Mapping[str, Any],
    files: Mapping[str, str] = NOTHING,
    assets: Mapping[str, str] = NOTHING,
    variables: Mapping[str, str] = NOTHING,
    dag: Any = None,
) -> Fingerprint:
    parsed = parse_job(json.dumps({"version": 3, "name": "orders", "owner": "me", **keys}), "job.yaml")
    assert parsed.job is not None, parsed.problems
    sources = Sources(file_set(files, is_template=False), file_set(assets, is_template=True))
    version = Version(parsed.job, {}, {}, variables, PLUGINS)
    return Fingerprinter(sources, ModuleParser()).of(version, dag)


def file_set(texts: Mapping[str, str], *, is_template: bool) -> FileSet:
    return FileSet(
        Source(path, prints.digest_of([text]), text.encode(), is_template=is_template) for path, text in texts.items()
    )


def changes(old: Fingerprint, new: Fingerprint) -> list[str]:
    labels = [part.label for part in changed_parts(old, new)]
    assert bool(labels) is (old.digest != new.digest)
    return labels


def edited(files: Mapping[str, str], path: str, before: str, after: str) -> dict[str, str]:
    assert before in files[path]
    return {**files, path: files[path].replace(before, after)}


# -- functions ---------------------------------------------------------------------------------------------------------

FUNCTION = {"task": {"name": "python", "config": {CALL: call_text("jobs:orders", "", [])}}}
PROJECT = {
    "jobs.py": '''
"""The jobs."""
import prime
import lib.whole
from prime import spec
from lib.rules import share, LIMIT
from lib import submodule
from lib.starred import *

@prime.job(cron="0 2 * * *", retries=1)
def orders(run):
    """Load orders, see sql/other.sql."""
    from lib.late import LATE
    return share(1) + lib.whole.A + submodule.B + STAR + LATE, open("sql/orders.sql"), open(f"maps/{run}.csv")

@prime.job(after=orders)
def report():
    return LIMIT, open("sql/other.sql")

spec("third", owner="me")
''',
    "lib/__init__.py": "",
    "lib/rules.py": "from .base import ONE\nSHARE = 0.1\nLIMIT = 5\ndef share(x):\n    return x * SHARE * ONE\n",
    "lib/base.py": "ONE = 1\nTWO = 2\n",
    "lib/whole.py": "A = 1\nUNUSED = 2\n",
    "lib/submodule.py": "B = 1\nUNUSED = 2\n",
    "lib/starred.py": "STAR = 1\nUNUSED = 2\n",
    "lib/late.py": "LATE = 1\nUNUSED = 2\n",
    "sql/orders.sql": "-- all\nselect 1",
    "sql/other.sql": "select 2",
    "old/orders.sql": "select 3",
    "maps/de.csv": "a,b",
    "samples/de.csv": "a,b",
    "requirements.txt": "pandas==2",
}


@pytest.mark.parametrize(
    ("path", "before", "after", "expected"),
    [
        ("jobs.py", "share(1)", "share(2)", "orders in jobs.py"),
        ("jobs.py", 'spec("third", owner="me")', "print(1)", "top level in jobs.py"),
        ("lib/rules.py", "0.1", "0.2", "SHARE in lib/rules.py"),
        ("lib/rules.py", "LIMIT = 5", "SHARE *= 2", "SHARE in lib/rules.py"),
        ("lib/base.py", "ONE = 1", "ONE = 1.0", "ONE in lib/base.py"),
        ("lib/whole.py", "UNUSED = 2", "UNUSED = 3", "UNUSED in lib/whole.py"),
        ("lib/submodule.py", "UNUSED = 2", "UNUSED = 3", "UNUSED in lib/submodule.py"),
        ("lib/starred.py", "STAR = 1", "STAR = True", "STAR in lib/starred.py"),
        ("lib/late.py", "LATE = 1", "LATE = '1'", "LATE in lib/late.py"),
        ("sql/orders.sql", "1", "2", "sql/orders.sql"),
        ("maps/de.csv", "b", "c", "maps/de.csv"),
    ],
)
def test_the_code_of_a_function_is_what_it_reaches_by_name(path: str, before: str, after: str, expected: str) -> None:
    assert changes(code(FUNCTION, PROJECT), code(FUNCTION, edited(PROJECT, path, before, after))) == [expected]


@pytest.mark.parametrize(
    ("path", "before", "after"),
    [
        ("jobs.py", "retries=1", "retries=2"),
        ("jobs.py", "Load orders", "Loads orders"),
        ("jobs.py", "share(1) +", "share(\n  1,  # one\n) +"),
        ("jobs.py", '"sql/orders.sql"', "'sql/orders.sql'"),
        ("jobs.py", "return LIMIT", "return LIMIT + 1"),
        ("jobs.py", "share, LIMIT", "LIMIT, share"),
        ("jobs.py", 'owner="me"', 'owner="you"'),
        ("lib/rules.py", "LIMIT = 5", "LIMIT = 6"),
        ("lib/base.py", "TWO = 2", "TWO = 3"),
        ("lib/whole.py", "A = 1", '"""Numbers."""\nA = 1'),
        ("lib/starred.py", "UNUSED = 2", "UNUSED = 3"),
        ("lib/late.py", "UNUSED = 2", "UNUSED = 3"),
        ("sql/orders.sql", "-- all", "\n/* each\n  one */"),
        ("sql/other.sql", "2", "3"),
        ("old/orders.sql", "3", "4"),
        ("samples/de.csv", "b", "c"),
        ("requirements.txt", "2", "3"),
    ],
)
def test_other_functions_comments_and_layout_are_no_code_of_a_function(path: str, before: str, after: str) -> None:
    assert changes(code(FUNCTION, PROJECT), code(FUNCTION, edited(PROJECT, path, before, after))) == []


def test_all_files_count_if_a_module_cannot_be_parsed() -> None:
    broken = edited(PROJECT, "lib/base.py", "TWO = 2", "TWO = $")
    assert changes(code(FUNCTION, broken), code(FUNCTION, edited(broken, "lib/late.py", "2", "3"))) == ["lib/late.py"]


def test_a_file_that_only_an_argument_or_a_suffix_names_is_code() -> None:
    call = call_text("jobs:orders", "", [('"path"', '{"value": "a.json"}')])
    keys = {"task": {"name": "python", "config": {CALL: call}}}
    files = {"jobs.py": "def orders(path): open(f'{path}.sql')", "a.json": "1", "b.json": "1", "q/c.sql": "1"}
    assert changes(code(keys, files), code(keys, {**files, "a.json": "2", "b.json": "2", "q/c.sql": "2"})) == [
        "a.json",
        "q/c.sql",
    ]


def in_module(module: str, body: str) -> Fingerprint:
    keys = {"task": {"name": "python", "config": {CALL: call_text(f"{module}:orders", "", [])}}}
    files = {"eu/rules.py": "TAX = 1", "us/rules.py": "TAX = 2", "eu/q.sql": "select 1", "us/q.sql": "select 2"}
    return code(keys, {**files, f"{module.replace('.', '/')}.py": f"def orders(): {body}"})


@pytest.mark.parametrize(
    ("body", "is_change"),
    [
        ("return 1", False),
        ("from eu.rules import TAX", False),
        ("logging.getLogger(__name__).info(type(1).__name__)", False),
        ("from .rules import TAX", True),
        ("import rules", True),
        ("return Path(__file__).with_name('q.sql').read_text()", True),
        ("write(table=__name__)", True),
    ],
)
def test_moving_a_jobs_file_is_a_change_only_if_its_location_matters(body: str, is_change: bool) -> None:
    assert bool(changes(in_module("eu.jobs", body), in_module("us.shop_jobs", body))) is is_change


def test_an_edit_in_a_moved_file_and_another_installed_module_are_changes() -> None:
    assert changes(in_module("eu.jobs", "return 1"), in_module("us.jobs", "return 2"))
    assert changes(*(code(task("python", **{CALL: call_text(f"{name}:orders", "", [])})) for name in "ab"))


def test_the_legacy_hash_is_the_one_that_0_26_0_stored() -> None:
    assert code(FUNCTION, PROJECT).legacy_digest.hex() == "99c78f13866e69196a04c3a70e2fcb24"
    assert (
        code(task("sql", QUERY="select  1"), assets={"a.sql": "a,\n b"}).legacy_digest.hex()
        == "6afddb8e23c87db4d77cb72a87acd372"
    )


def test_the_print_of_a_tree_is_the_same_with_every_python() -> None:
    tree = ast.parse("def f(a, *, b=None):\n    'doc'\n    return {**a, 1: u'é'}")
    assert prints.of_tree(tree.body[0]) == (
        "(FunctionDef name= 'f' args= (arguments args= (arg arg= 'a' ) kwonlyargs= (arg arg= 'b' ) "
        "kw_defaults= (Constant ) ) body= (Return value= (Dict keys= None (Constant value= 1 ) "
        "values= (Name id= 'a' ) (Constant value= '\\xe9' ) ) ) )"
    )


def test_only_a_lazy_import_shows_the_field_that_python_3_15_adds() -> None:
    def printed(is_lazy: int) -> str:
        fields = {"_fields": ("names", "is_lazy"), "names": [ast.alias("a")], "is_lazy": is_lazy}
        return prints.of_tree(type("Import", (ast.AST,), fields)())

    assert printed(0) == prints.of_tree(ast.parse("import a").body[0]) == "(Import names= (alias name= 'a' ) )"
    assert printed(1) != printed(0)


# -- SQL and scripts ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("path", "before", "after", "is_code"),
    [
        ("query.sql", "select 1", "-- it's one\n\nselect 1", False),
        ("query.sql", "select 'a\nb'", "select 'a\n\nb'", True),
        ("query.sql", "select 'a\nb'", "select 'a\n-- c\nb'", True),
        ("query.sql", "select $x$a\nb$x$", "select $x$a\n\nb$x$", True),
        ("query.sql", "select\n1", "select\n/*+ hint */\n1", True),
        ("query.sql", "-- {{ if true }}\n1\n-- {{ end }}", "-- {{ if false }}\n1\n-- {{ end }}", True),
        ("checks/positive.sql", "select 1", "select 2", False),
        ("script.sh", "echo 1", "# it's one\n\necho 1\n", False),
        ("script.sh", "#!/bin/sh\necho 1", "#!/bin/bash\necho 1", True),
        ("script.sh", "cat <<E\na\nE\necho", "cat <<E\n# a\na\nE\necho", True),
        ("script.sh", "cat <<'E'\nit's\nE\necho", "cat <<'E'\nit's\nE\n# next\necho", False),
        ("script.sh", "echo \\\necho", "echo \\\n\necho", True),
        ("main.py", "print(1)", '"""One."""\nprint(  1  )  # one', False),
        ("main.py", "if __name__ == '__main__': f(1)", "if __name__ == '__main__': f(2)", True),
        ("main.py", "x = {{ .DSTART }} $", "# start\nx = {{ .DSTART }} $", False),
        ("requirements-dev.txt", "a", "b", False),
        ("rates.csv", "a", "a\n", True),
    ],
)
def test_assets_count_without_their_comments(path: str, before: str, after: str, is_code: bool) -> None:
    old, new = (code({"task": {"name": "sql"}}, assets={path: text}) for text in (before, after))
    assert changes(old, new) == ([path] if is_code else [])


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("select a,b from t where(n=1);", "select\n\ta\n  , b\nfrom t\n-- one\nwhere ( n = 1 ) ;\n"),
        ("a -- it's\nb /* c\nd */ # e\nf", "a  -- it's\r\nb /* c\r\nd */ # e\r\nf\r\n"),
        ("from {{ .T }} where d='{{ date \"2006\" .D }}'", "from {{ .T }}\nwhere d = '{{ date \"2006\" .D }}'"),
        (r"select 'it''s', '\d', a[1], $1, $$ a $$", "select 'it''s',\n'\\d',\na[1],\n$1,\n$$ a $$"),
    ],
)
def test_reformatting_sql_is_not_a_change(before: str, after: str) -> None:
    assert changes(*(code(task("sql", QUERY=text), assets={"a.sql": text}) for text in (before, after))) == []


@pytest.mark.parametrize(
    "query",
    [
        "'a~b'",
        '"a~b"',
        "`a~b`",
        "[a~b]",
        "[a-b~c]",
        "[a]]b~c]",
        "$$a~b$$",
        "$f1$a $$~b$f1$",
        "'a'~'b'",
        r"'a\'~b\'c'",
        "'''a'b~c'd'''",
        "q'(a'b~c'd)'",
        "a -- b~c",
        "a # b~c",
        "a // b~c",
        "a /* /* */ ' */ 'b~c' -- '",
        "a /*+ b~c */",
        "{{ a~b }}",
        '{{ print "}}~" }}',
        '"{{ print "a~b" }}"',
        '{{ print "\'" }}a~b{{ print "\'" }}',
        '{{ define "x" }}a~b{{ end }}',
        "copy t from stdin;\na~b",
        "select 1~go",
        "'a~b",
    ],
)
def test_sql_whitespace_counts_wherever_it_could_change_the_result(query: str) -> None:
    assert changes(*(code(task("sql"), assets={"a.sql": query.replace("~", space)}) for space in " \n"))


@pytest.mark.parametrize("query", ["a b", "1- -1", "e 'a'", "1e -5", "a {{ .B }}", "'a' 'b'", "a / *b*/"])
def test_joining_sql_tokens_is_a_change(query: str) -> None:
    assert changes(*(code(task("sql", QUERY=text)) for text in (query, query.replace(" ", "", 2))))


def test_a_step_lacks_the_files_that_only_other_steps_name() -> None:
    keys = {"steps": {name: {"task": "sql", "config": {"FILE": f"{name}.sql"}} for name in "ab"}}
    old, new = (code(keys, assets={"a.sql": "1", "b.sql": text}) for text in "12")
    assert changes(old, new) == ["b.sql"]
    assert [old.of_step(name) == new.of_step(name) for name in "ab"] == [True, False]


# -- specs -------------------------------------------------------------------------------------------------------------


def task(name: str, **config: str) -> dict[str, Any]:
    return {"task": {"name": name, "config": config}}


def hook(kind: str, script: str) -> dict[str, Any]:
    return {**task("shell"), "hooks": [{"name": "shell", "hooktype": kind, "config": {"SCRIPT": script}}]}


def items(*values: str) -> dict[str, Any]:
    return {"task": {"name": "shell", "for_each": {"values": values}}}


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (task("sql", TABLE="a"), task("sql", TABLE="b"), ["config TABLE"]),
        (task("sql", QUERY="select 1"), task("sql", QUERY="-- one\nselect 1"), []),
        (task("sql"), task("sql", PACKAGES="duckdb", COMPARE="select 1", IMAGE="etl:2", UV_INDEX="x"), []),
        (task("shell", SCRIPT="echo"), task("shell", SCRIPT="# say\necho"), []),
        (task("shell"), task("shell", PYTHON="3"), ["config PYTHON"]),
        (task("python", MODELS="a"), task("python", MODELS="a,b", INSTALL="false"), ["config MODELS"]),
        (task("container", IMAGE="etl:1"), task("container", IMAGE="etl:2"), ["config IMAGE"]),
        (task("container", COMMAND="a"), task("container", COMMAND="b"), ["config COMMAND"]),
        (task("shell"), task("python"), ["plugin"]),
        (hook("pre", "a"), hook("pre", "b"), ["hook shell-hook: config SCRIPT"]),
        (hook("post", "a"), hook("post", "b"), []),
        (items("de"), items("de", "fr"), ["for_each"]),
        (*({**task("shell"), "params": {"n": {"default": text}}} for text in "12"), ["param n"]),
        (*({**task("shell"), "params": {"n": {"default": "1", "description": text}}} for text in "12"), []),
        (
            task("shell"),
            {
                "owner": "you",
                "schedule": {"interval": "0 3 * * *", "start_date": "2026-01-01"},
                "behavior": {"retry": {"count": 1}},
                "task": {"name": "shell", "window": {"size": "1d"}, "timeout": "1h"},
            },
            [],
        ),
    ],
)
def test_only_the_keys_that_say_what_a_job_does_are_code(old: Any, new: Any, expected: list[str]) -> None:
    assert changes(code(old), code(new)) == expected


@pytest.mark.parametrize(
    ("keys", "asset", "expected"),
    [
        (task("sql"), "{{ .proj.schema }}", ["variable schema"]),
        (task("sql"), '{{ index .proj "schema" }}', ["variable schema"]),
        (task("sql"), "{{ toJson .proj }}", ["variable schema", "variable tag"]),
        (task("sql", TABLE="{{ .GLOBAL__schema }}.t"), "", ["variable schema"]),
        (task("sql"), "schema", []),
        (task("container", IMAGE="etl:{{ .proj.tag }}"), "", []),
    ],
)
def test_the_variables_that_templates_name_are_code(keys: Any, asset: str, expected: list[str]) -> None:
    old, new = (
        code(keys, assets={"query.sql": asset}, variables=dict.fromkeys(("schema", "tag", "PRIME_TASK_IMAGE"), text))
        for text in "12"
    )
    assert changes(old, new) == expected


# -- DAGs --------------------------------------------------------------------------------------------------------------

DAGS = {
    "dags/orders.py": "from common import one\nfrom ours import Op\nOp(retries=1, sql='q.sql', x='{{ var.value.a }}')",
    "dags/other.py": "x = 1",
    "dags/common.py": "one = 1\ntwo = 2",
    "dags/q.sql": "select 1",
    "plugins/ours.py": "class Op: x = 1",
}


def dag_code(files: Mapping[str, str], **variables: str) -> Fingerprint:
    keys = {"steps": {"a": {"task": "airflow", "config": {"PRIME_AIRFLOW": "task a"}}}}
    description = {"dags": "dags", "plugins": "plugins", "file": "orders.py", "mounts": {}}
    return code(keys, files, variables=variables, dag=description)


@pytest.mark.parametrize("path", DAGS)
def test_the_code_of_a_dag_is_its_whole_file_and_what_that_imports_or_names(path: str) -> None:
    new = edited(DAGS, path, "2" if path == "dags/common.py" else "1", "3")
    assert bool(changes(dag_code(DAGS), dag_code(new))) is (path != "dags/other.py")


def test_the_variables_that_a_dag_names_are_code() -> None:
    assert changes(dag_code(DAGS, a="1", b="1"), dag_code(DAGS, a="2", b="2")) == ["variable a"]
