"""What the templates of an edition print, and how they read an optional param that has no value."""

from __future__ import annotations

import pytest

from agent.jobspec.errors import SecretsNeeded, SpecError
from agent.jobspec.files.plugin import Plugin
from agent.jobspec.render.run_names import run_name
from tests.jobspec.editions.jobs import bundle, compiled, run, shell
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


def printed(edition, place, text, given=GIVEN):
    """Return what a task receives for a template in its config, its `env` or an asset."""
    task = {"name": "shell", "config": {"SCRIPT": "true"}, "env": {}}
    assets = {"value.txt": text} if place == "asset" else {}
    if not assets:
        task[place]["VALUE"] = text
    try:
        made = compiled(bundle(edition, task=task, params=PARAMS, given=given, assets=assets), assets=assets)
    except SpecError:
        return REJECTED
    return made.files["value.txt"].decode() if assets else made.environment["VALUE"]


@pytest.mark.parametrize("place", ["config", "env", "asset"])
@pytest.mark.parametrize(
    ("text", "without", "with_edition"),
    [
        ("{{ .params.regions }}", "[eu us]", REJECTED),
        ("{{ .params.event }}", "map[note:<nil>]", REJECTED),
        ("{{ print .params.regions }}", "[eu us]", REJECTED),
        ('{{ printf "%s" .params.regions }}', "[eu us]", REJECTED),
        ('{{ printf "%v" .params.event.note }}', "<nil>", REJECTED),
        ('{{ println (index .params "customer") }}', "<nil>", REJECTED),
        ('{{ index .params "customer" | urlquery }}', "%3Cno+value%3E", REJECTED),
        ('{{ sqlQuote (index .params "customer") }}', "NULL", REJECTED),
        ('{{ $name := index .params "customer" }}{{ $name | sqlQuote }}', "NULL", REJECTED),
        ("{{ sqlQuote .params.customer }}", REJECTED, REJECTED),
        ("{{ shellQuote .params.customer }}", REJECTED, REJECTED),
        ("{{ trunc 3 .params.customer }}", REJECTED, REJECTED),
        ("{{ .params.sheet.path }}", REJECTED, REJECTED),
        ('{{ index .params "sheet" "path" }}', REJECTED, REJECTED),
        ("{{ if .params.costumer }}typo{{ end }}", REJECTED, REJECTED),
        ("{{ if .params.customer }}one{{ else }}all{{ end }}", REJECTED, "all"),
        ("{{ with .params.sheet }}{{ .path }}{{ else }}none{{ end }}", REJECTED, "none"),
        ('{{ or .params.customer "all" }}', REJECTED, "all"),
        ("{{ not .params.customer }} {{ eq .params.customer nil }}", REJECTED, "true true"),
        ("{{ toJson .params.customer }}", REJECTED, "null"),
        ('[{{ range .params.sizes }}{{ . }}{{ end }}{{ join "," .params.sizes }}]', REJECTED, "[]"),
    ],
)
def test_a_value_without_one_obvious_text_is_not_printed(place, text, without, with_edition):
    assert (printed(None, place, text), printed(2027, place, text)) == (without, with_edition)


@pytest.mark.parametrize("edition", [None, 2027])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('{{ join "," .params.regions }} {{ shellQuote .params.regions }}', "eu,us 'eu' 'us'"),
        ('{{ printf "%s-%d" (index .params "regions" 0) (len .params.regions) }}', "eu-2"),
        ("{{ sqlQuote .params.event.note }}", "NULL"),
        ("{{ toJson .params }}", '{"event":{"note":null},"regions":["eu","us"]}'),
    ],
)
def test_other_values_print_as_before(edition, text, expected):
    assert printed(edition, "config", text) == expected


@pytest.mark.parametrize("text", ['{{ index .params "customer" }}', "{{ .params.event.note }}"])
def test_nil_is_empty_only_in_env(text):
    found = {place: (printed(None, place, text), printed(2027, place, text)) for place in ("config", "asset", "env")}
    assert found == {"config": ("<no value>", REJECTED), "asset": ("<no value>", REJECTED), "env": ("", "")}


@pytest.mark.parametrize(("given", "written"), [({}, "all\n"), ({"customer": "acme"}, "acme\n")])
def test_a_script_gets_an_optional_param_through_env(tmp_path, given, written):
    keys = {"env": {"CUSTOMER": "{{ .params.customer }}"}, "params": {"customer": PARAMS["customer"]}}
    assert run(tmp_path, bundle(2027, task=shell('echo "${CUSTOMER:-all}"'), given=given, **keys)).stdout == written


@pytest.mark.parametrize(("name", "suggested"), [("customer", "{{ if .params.customer }}"), ("regoins", "regions")])
def test_the_error_says_what_to_write(name, suggested):
    with pytest.raises(SpecError) as raised:
        compiled(bundle(2027, task=shell(f"echo {{{{ .params.{name} }}}}"), params=PARAMS, given=GIVEN))
    (problem,) = raised.value.problems
    assert problem.key == "task.config.SCRIPT"
    assert suggested in problem.message


def test_a_secret_that_index_does_not_find_is_reported_as_missing():
    with pytest.raises(SecretsNeeded) as raised:
        compiled(bundle(2027, task=shell('login {{ index .secret "api-key" }}')))
    assert [problem.name for problem in raised.value.problems] == ["api-key"]


def test_plugin_defaults_and_run_names_keep_their_rules():
    text = "{{ .params.regions }}"
    own = Plugin(name="own", default_config={"VALUE": text}, default_assets={"a": text})
    of = bundle(2027, task={"name": "own"}, plugins={"own": own}, params=PARAMS, given=GIVEN, run_name=text)
    made = compiled(of)
    assert (made.environment["VALUE"], made.files["a"], run_name(of, AT)) == ("[eu us]", b"[eu us]", "[eu us]")
