"""What a job's templates print, and how they read an optional param that has no value."""

from __future__ import annotations

import pytest

from agent.jobspec.errors import SecretsNeeded, SpecError
from agent.jobspec.files.plugin import Plugin
from agent.jobspec.render.run_names import run_name
from tests.jobspec.json_jobs import bundle, compiled, run, shell
from tests.jobspec.specs import AT

PARAMS = {
    "customer": {"required": False},
    "sizes": {"required": False, "multiple": True},
    "sheet": {"required": False, "type": "file"},
    "regions": {"multiple": True},
    "event": {"type": "json"},
}
GIVEN = {"regions": ["eu", "us"], "event": {"note": None}}
REJECTED = "rejected"


def printed(place, text, given=GIVEN):
    """Return what a task receives for a template in its config, its `env` or an asset."""
    task = {"name": "shell", "config": {"SCRIPT": "true"}, "env": {}}
    assets = {"value.txt": text} if place == "asset" else {}
    if not assets:
        task[place]["VALUE"] = text
    try:
        made = compiled(bundle(task=task, params=PARAMS, given=given, assets=assets), assets=assets)
    except SpecError:
        return REJECTED
    return made.files["value.txt"].decode() if assets else made.environment["VALUE"]


@pytest.mark.parametrize("place", ["config", "env", "asset"])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{{ .params.regions }}", REJECTED),
        ("{{ .params.event }}", REJECTED),
        ("{{ print .params.regions }}", REJECTED),
        ('{{ printf "%s" .params.regions }}', REJECTED),
        ('{{ printf "%v" .params.event.note }}', REJECTED),
        ('{{ println (index .params "customer") }}', REJECTED),
        ('{{ index .params "customer" | urlquery }}', REJECTED),
        ('{{ sqlQuote (index .params "customer") }}', REJECTED),
        ('{{ $name := index .params "customer" }}{{ $name | sqlQuote }}', REJECTED),
        ("{{ sqlQuote .params.customer }}", REJECTED),
        ("{{ shellQuote .params.customer }}", REJECTED),
        ("{{ trunc 3 .params.customer }}", REJECTED),
        ("{{ .params.sheet.path }}", REJECTED),
        ('{{ index .params "sheet" "path" }}', REJECTED),
        ("{{ if .params.costumer }}typo{{ end }}", REJECTED),
        ("{{ if .params.customer }}one{{ else }}all{{ end }}", "all"),
        ("{{ with .params.sheet }}{{ .path }}{{ else }}none{{ end }}", "none"),
        ('{{ or .params.customer "all" }}', "all"),
        ("{{ not .params.customer }} {{ eq .params.customer nil }}", "true true"),
        ("{{ toJson .params.customer }}", "null"),
        ('[{{ range .params.sizes }}{{ . }}{{ end }}{{ join "," .params.sizes }}]', "[]"),
    ],
)
def test_a_value_without_one_obvious_text_is_not_printed(place, text, expected):
    assert printed(place, text) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('{{ join "," .params.regions }} {{ shellQuote .params.regions }}', "eu,us 'eu' 'us'"),
        ('{{ printf "%s-%d" (index .params "regions" 0) (len .params.regions) }}', "eu-2"),
        ("{{ sqlQuote .params.event.note }}", "NULL"),
        ("{{ toJson .params }}", '{"event":{"note":null},"regions":["eu","us"]}'),
    ],
)
def test_other_values_are_printed(text, expected):
    assert printed("config", text) == expected


@pytest.mark.parametrize("text", ['{{ index .params "customer" }}', "{{ .params.event.note }}"])
def test_nil_is_empty_only_in_env(text):
    found = {place: printed(place, text) for place in ("config", "asset", "env")}
    assert found == {"config": REJECTED, "asset": REJECTED, "env": ""}


@pytest.mark.parametrize(("given", "written"), [({}, "all\n"), ({"customer": "acme"}, "acme\n")])
def test_a_script_gets_an_optional_param_through_env(tmp_path, given, written):
    keys = {"env": {"CUSTOMER": "{{ .params.customer }}"}, "params": {"customer": PARAMS["customer"]}}
    assert run(tmp_path, bundle(task=shell('echo "${CUSTOMER:-all}"'), given=given, **keys)).stdout == written


@pytest.mark.parametrize(("name", "suggested"), [("customer", "{{ if .params.customer }}"), ("regoins", "regions")])
def test_the_error_says_what_to_write(name, suggested):
    with pytest.raises(SpecError) as raised:
        compiled(bundle(task=shell(f"echo {{{{ .params.{name} }}}}"), params=PARAMS, given=GIVEN))
    (problem,) = raised.value.problems
    assert problem.key == "task.config.SCRIPT"
    assert suggested in problem.message


def test_a_secret_that_index_does_not_find_is_reported_as_missing():
    with pytest.raises(SecretsNeeded) as raised:
        compiled(bundle(task=shell('login {{ index .secret "api-key" }}')))
    assert [problem.name for problem in raised.value.problems] == ["api-key"]


def test_plugin_defaults_and_run_names_keep_their_rules():
    text = "{{ .params.regions }}"
    own = Plugin(name="own", default_config={"VALUE": text}, default_assets={"a": text})
    of = bundle(task={"name": "own"}, plugins={"own": own}, params=PARAMS, given=GIVEN, run_name=text)
    made = compiled(of)
    assert (made.environment["VALUE"], made.files["a"], run_name(of, AT)) == ("[eu us]", b"[eu us]", "[eu us]")


def test_a_plugins_default_is_told_how_to_read_an_omitted_param():
    own = Plugin(name="own", default_assets={"a": "{{ .params.customer }}"})
    with pytest.raises(SpecError, match="with index"):
        compiled(bundle(task={"name": "own"}, plugins={"own": own}, params=PARAMS, given=GIVEN))
