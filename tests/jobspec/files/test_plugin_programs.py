"""The programs of a plugin, and the image that a job's config can replace."""

from __future__ import annotations

import json
from hashlib import sha256

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.errors import PluginError, Severity
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.plugin import Plugin, parse_plugin
from agent.jobspec.files.plugin_programs import BYTES_MAX, SEPARATOR, listed_programs, with_programs
from agent.jobspec.jobspec import JobSpec
from agent.migrations.blobs import load_bundle

HEAD = "name: load\nplugintype: task\nexecutor: process\ncommand: run\n"
TEXT = f'print("{{{{ .secret.X }}}}", "\u202e\0")\r\n{SEPARATOR}'


def plugin(text: str) -> Plugin:
    found, problems = parse_plugin(text, "p.yaml")
    assert problems == ()
    assert found is not None
    return found


def job(task: str) -> JobSpec:
    found = parse_job(f"version: 3\nname: job\nowner: me\ntask: {task}\n", "job.yaml").job
    assert found is not None
    return found


def test_a_bundle_without_programs_has_no_new_keys_so_that_its_hash_stays_after_an_upgrade() -> None:
    spec = job("{name: load}")
    plugins = bundles.used_plugins(spec, {"load": plugin(HEAD)})
    data = bundles.encode(bundles.Bundle(job=spec, project="p", namespace="n", plugins=plugins))
    assert not {"programs", "sources"} & json.loads(data)["plugins"]["load"].keys()


def test_a_bundle_names_programs_by_their_hash_and_any_text_survives() -> None:
    load = plugin(with_programs(f"{HEAD}programs: [bin/run.py]", {"bin/run.py": TEXT, "unlisted": ""}))
    digest = sha256(TEXT.encode()).hexdigest()
    assert (load.programs, load.sources) == ({"bin/run.py": digest}, {digest: TEXT})
    spec = job("{name: load}")
    bundle = bundles.Bundle(job=spec, project="p", namespace="n", plugins=bundles.used_plugins(spec, {"load": load}))
    assert b"print" not in bundles.encode(bundle)
    assert load_bundle(bundles.encode(bundle)).blobs == (digest,)


def test_a_plugin_without_programs_keeps_its_text() -> None:
    assert with_programs(HEAD, {}) == HEAD


def test_a_client_reads_no_program_outside_the_folder_of_the_plugin() -> None:
    assert listed_programs(f"{HEAD}programs: [a, ../b, /c]") == ("load", ("a",))
    assert listed_programs("name: ../up\nprograms: [a]") == ("", ())
    assert listed_programs("{") == ("", ())


@pytest.mark.parametrize(
    "text",
    [
        f"{HEAD}programs: [a]",
        f"{HEAD}programs: [a]{SEPARATOR}[1]",
        with_programs(f"{HEAD}programs: [../a]", {"../a": ""}),
        with_programs(f"{HEAD}programs: [a, a/b]", {"a": "", "a/b": ""}),
        with_programs(f"{HEAD}programs: [a]", {"a": "x" * (BYTES_MAX + 1)}),
    ],
    ids=["missing", "no object", "outside", "file and folder", "too large"],
)
def test_wrong_programs_are_an_error_at_their_key(text: str) -> None:
    found, problems = parse_plugin(text, "p.yaml")
    assert (found, [(problem.key, problem.line) for problem in problems]) == (None, [("programs", 5)])


def test_the_config_replaces_the_image_of_a_plugin_that_allows_it() -> None:
    load = plugin(f"{HEAD}image: base\nimage_config: IMAGE")
    assert [load.image(config=config) for config in ({}, {"IMAGE": " "}, {"IMAGE": "own"})] == ["base", "base", "own"]
    with pytest.raises(PluginError):
        plugin("name: load\nplugintype: task\nimage_config: IMAGE").image()


def test_an_unused_image_is_a_warning_and_an_asset_among_the_programs_an_error() -> None:
    plugins = {"load": plugin(with_programs(f"{HEAD}image_config: IMAGE\nprograms: [a]", {"a": ""}))}

    def found(task: str, *assets: str) -> list[tuple[str, Severity]]:
        return [(one.key, one.severity) for one in check_job(job(task), plugins, "job.yaml", assets=assets)]

    assert found("{name: load, config: {IMAGE: own}}") == [("task.config.IMAGE", Severity.WARNING)]
    assert found("{name: load, executor: docker, config: {IMAGE: own}}", "a") == []
    assert found("{name: load}", ".prime-plugin/a") == [("assets", Severity.ERROR)]
