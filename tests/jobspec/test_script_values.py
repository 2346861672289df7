"""A value that a template prints into a command arrives as it is, or the task does not start. bash is the oracle."""

import json
import shlex
import subprocess
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.errors import Code, SpecError
from agent.jobspec.files.job import parse_job
from agent.jobspec.render.compile import compile_instance
from agent.jobspec.render.launch import launch
from agent.jobspec.template_lookups import Masked, TaskOutputs
from agent.plugins import shipped

AT = datetime(2026, 3, 2, tzinfo=UTC)
VALUE = "{{ .params.value }}"
VALUES = (
    *("eu", "Acme Corp", "O'Brien", 'say "hi"', "Xy7$kq2", "5$", "a&b", "a;b", "*", "~", "a~b", "#1", "a#1", "{a,b}"),
    *(
        "`id`",
        "a\\b",
        "a\\\\b",
        "a\\",
        "a\nb",
        "a\nEND\nb",
        "a\n\tb",
        "a}b",
        "é ü",
        "https://example.com/?a=1",
        "100%!",
    ),
)
SCRIPTS = (
    "printf '[%s]' @ | cat",
    "printf '[%s]' \"@\"",
    "printf '[%s]' '@'",
    "printf '[%s]' $'@'",
    "a=@; printf '[%s]' \"$a\"",
    "printf '%s' \"$(printf '[%s]' @)\"",
    "printf '%s' \"`printf '[%s]' '@'`\"",
    "head -c -1 <<END\n[@]\nEND",
    "head -c -1 <<'END'\n[@]\nEND",
    "head -c -1 <<-END\n\t[@]\n\tEND",
)


def bundle_of(keys, value="", **more):
    parsed = parse_job(json.dumps({"version": 3, "name": "job", "owner": "me", "params": {"value": {}}, **keys}), "job")
    assert parsed.job, parsed.problems
    plugins = bundles.used_plugins(parsed.job, shipped())
    return bundles.Bundle(job=parsed.job, project="p", namespace="n", plugins=plugins, params={"value": value, **more})


def compiled(bundle, instance="", **options):
    options = {"secrets": {}, "assets": {}, "outputs": {}} | options
    return compile_instance(bundle, instance or bundle.job.task.name, scheduled_at=AT, started_at=AT, **options)


def refusals(bundle, instance="", **options):
    try:
        compiled(bundle, instance, **options)
    except SpecError as error:
        problems = error.problems
    else:
        problems = ()
    assert all(problem.code is Code.CHANGED_VALUE for problem in problems), problems
    return problems


def output(bundle, folder, **options):
    made = compiled(bundle, **options)
    config = made.environment | made.secrets
    argv = launch(bundle, made.instance, config, "process", made.secrets).argv
    (folder / "in").mkdir(exist_ok=True)
    (folder / "in/file").touch()
    for path, data in made.files.items():
        (folder / "in" / path).write_bytes(data)
    environment = {"PATH": "/usr/bin:/bin", "HOME": "/home", "JOB_DIR": str(folder), **config}
    return subprocess.run(argv, env=environment, cwd=folder, capture_output=True, text=True, check=False).stdout


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_task_is_refused_exactly_if_bash_would_change_the_value(tmp_path, script):
    for value in VALUES:
        keys = {"run": script.replace("@", VALUE)}
        arrives = output(bundle_of(keys | {"allow": ["changed_value"]}, value), tmp_path) == f"[{value}]"
        assert bool(refusals(bundle_of(keys, value))) != arrives, value


@pytest.mark.parametrize("script", [SCRIPTS[0], SCRIPTS[4], SCRIPTS[5]])
def test_shell_quote_passes_any_value(tmp_path, script):
    for value in VALUES:
        bundle = bundle_of({"run": script.replace("@", "{{ shellQuote .params.value }}")}, value)
        assert output(bundle, tmp_path) == f"[{value}]"


@pytest.mark.parametrize("script", [SCRIPTS[1], SCRIPTS[2], SCRIPTS[7], SCRIPTS[8]])
def test_shell_quote_is_refused_where_its_quotes_would_arrive_too(script):
    assert refusals(bundle_of({"run": script.replace("@", "{{ shellQuote .item }}"), "for_each": ["eu"]}), item='"eu"')


@pytest.mark.parametrize("quote", ["'", '"'])
@pytest.mark.parametrize("action", [VALUE, "{{ shellQuote .params.value }}"])
def test_the_advice_for_a_value_in_a_longer_text_keeps_that_text_one_argument(tmp_path, quote, action):
    value = 'O\'Neil "$5"'
    written = f"{quote}before {action} after{quote}"
    for keys in ({"run": f"echo {written}"}, {"task": {"name": "python", "config": {"ARGS": written}}}):
        [problem] = refusals(bundle_of(keys, value))
        advised = problem.hint.partition("as in ")[2].partition(", or ")[0]
        assert output(bundle_of({"run": f"printf '[%s]' {advised}"}, value), tmp_path) == f"[before {value} after]"
        arguments = compiled(bundle_of({"task": {"name": "python", "config": {"ARGS": advised}}}, value))
        assert shlex.split(arguments.environment["ARGS"]) == [f"before {value} after"]


@pytest.mark.parametrize("written", ["@", '"@"', "'@'", "--a=(@)"])
def test_arguments_are_refused_exactly_if_splitting_would_change_the_value(written):
    for value in VALUES:
        config = {"ARGS": f'"{{{{ .params.other }}}}" {written.replace("@", VALUE)}'}
        bundle = bundle_of({"task": {"name": "python", "config": config}}, value, other="a b")
        try:
            arrives = shlex.split(written.replace("@", value)) == [shlex.split(written)[0].replace("@", value)]
        except ValueError:
            arrives = False
        assert [VALUE in problem.message for problem in refusals(bundle)] == [True] * (not arrives), value


@pytest.mark.parametrize(
    ("script", "value", "is_refused"),
    [
        ("{{ print .params.value }}", "echo a; echo b", False),
        ("echo {{ .params.value | print }}", "a b", False),
        ('echo {{ print "a" .params.value "b" }}', "a b", True),
        ('echo {{ join " " .params.value }}', ["eu", "us"], False),
        ('echo {{ join " " .params.value }}', ["eu", "North America"], True),
        ("echo {{ printf \"--limit %d --name '%s'\" 3 .params.value }}", "a b", False),
        ('echo {{ printf "--name %s" (shellQuote .params.value) }}', "a b", False),
        ("echo {{ printf `%q` .params.value }}", "a b", False),
        ("echo {{ printf `%q` .params.value }}", "a$b", True),
        ("echo {{ printf `%q` .params.value }}", "a\nb", True),
        ("echo {{ toJson .params.value }}", "a", True),
        ("echo '{{ toJson .params }}'", "a b", False),
        ('psql -c "select {{ sqlQuote .params.value }}"', "O'Brien", False),
        ('ssh db "echo {{ shellQuote .params.value }}"', "a b", False),
        ('ssh db "echo {{ shellQuote .params.value }}"', "a$b", True),
        ("bash <<END\necho {{ shellQuote .params.value }}\nEND", "a b", False),
        ('sh load.sh "dir/{{ shellQuote .params.value }}.csv"', "eu", True),
        ('at now <<< "load {{ print (shellQuote .params.value) }}"', "eu", False),
        ("true # {{ shellQuote .params.value }}", "eu", False),
        ("{{ range .params.value }}echo {{ . }}\n{{ end }}", ["a", "b c"], True),
        ("{{ $a := .params.value }}echo {{ $a }}", "a b", True),
        ('echo "${A:-{{ .params.value }}}"', "a}b", True),
        ("true # {{ .params.value }}", "a b", False),
        ("true # {{ .params.value }}", "a\nb", True),
        ('echo {{ "a b" }} {{ .params.value }}', "", False),
        ('#!/usr/bin/env python3\nprint("{{ .params.value }}")', "$a", False),
        ('#!/bin/sh\necho "{{ .params.value }}"', "$a", True),
    ],
)
def test_only_the_values_of_a_run_are_checked_and_print_passes_code(script, value, is_refused):
    assert bool(refusals(bundle_of({"run": script}, value))) == is_refused


@pytest.mark.parametrize("script", ['echo "{{ .secret.PW }}"', "echo --password={{ .secret.PW }}"])
def test_a_secret_is_refused_without_being_shown(script):
    bundle = bundle_of({"run": script})
    [problem] = refusals(bundle, secrets={"PW": "Xy7$kq2mPz9"})
    assert "Xy7" not in problem.message
    assert "kq2" not in problem.message
    assert not refusals(bundle, secrets=Masked())


def test_items_outputs_and_state_are_checked():
    assert refusals(bundle_of({"run": "echo {{ .item }}", "for_each": ["a"]}), item='"a b"')
    steps = {"a": {"run": "true"}, "b": {"run": "echo {{ .tasks.a.outputs.name }}", "after": ["a"]}}
    assert refusals(bundle_of({"steps": steps}), "b", outputs={"a": TaskOutputs({"name": "a b"})})
    assert refusals(bundle_of({"run": "echo {{ .state.last }}", "state": {"last": "a b"}}))


def test_a_containers_command_is_checked_but_not_env_or_other_config():
    config = {"IMAGE": "debian", "NAME": VALUE}
    keys = {"task": {"name": "container", "config": config}, "env": {"OTHER": VALUE}}
    assert not refusals(bundle_of(keys, "a b"))
    config["COMMAND"] = f"echo {VALUE}"
    assert [problem.key for problem in refusals(bundle_of(keys, "a b"))] == ["task.config.COMMAND"]


def test_a_script_asset_is_checked_with_what_it_includes_and_runs():
    assets = {"script.sh": b"sh load.sh", "load.sh": b'{{ template "a.tpl" . }}', "a.tpl": f"\necho {VALUE}".encode()}
    [problem] = refusals(bundle_of({"task": {"name": "shell"}}, "a b"), assets=assets)
    assert (problem.file, problem.line) == ("a.tpl", 2)
    assert not refusals(bundle_of({"run": "true"}, "a b"), assets=assets)


def test_a_hook_runs_although_its_task_is_refused():
    bundle = bundle_of({"run": f"echo {VALUE}", "hooks": [{"run": "true", "instance": "tell"}]}, "a b")
    assert refusals(bundle)
    assert not refusals(bundle, "tell")


def test_arguments_with_an_unclosed_quote_are_left_to_the_task():
    assert not refusals(bundle_of({"task": {"name": "python", "config": {"ARGS": f"'{VALUE}"}}}, "a b"))


@pytest.mark.parametrize(
    ("keys", "assets"),
    [
        ({"run": "a=$(false; echo a); echo continued"}, {}),
        ({"run": ". ./library.sh"}, {"library.sh": b"a=$(false; echo a); echo continued"}),
        ({"task": {"name": "shell"}}, {"script.sh": b"a=$(false; echo a); echo continued"}),
        ({"task": {"name": "container", "config": {"IMAGE": "a", "COMMAND": "false\necho continued"}}}, {}),
        ({"task": {"name": "container", "config": {"IMAGE": "a", "COMMAND": "false\necho {{ .secret.A }}"}}}, {}),
    ],
)
def test_a_failure_ends_a_substitution_or_a_containers_command_unless_it_is_allowed(tmp_path, keys, assets):
    bundle = bundle_of(keys)
    options = {"assets": assets, "secrets": {"A": "continued"}}
    assert output(bundle, tmp_path, **options) == ""
    allowing = replace(bundle, job=replace(bundle.job, allow=("inner_failure",)))
    assert output(allowing, tmp_path, **options) == "continued\n"


def test_a_script_starts_in_a_bash_that_lacks_inherit_errexit(tmp_path):
    old_bash = tmp_path / "bash"
    old_bash.write_text('#!/bin/sh\ncase "$*" in *inherit_errexit*) exit 2 ;; esac\nexec /bin/bash "$@"\n')
    old_bash.chmod(0o755)
    bundle = bundle_of({"run": 'echo "$(echo a)"', "env": {"PATH": f"{tmp_path}:/bin"}})
    assert output(bundle, tmp_path) == "a\n"
