"""A task receives each value as it was typed, through every kind of file, unless prime rejects it."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from agent.jobspec.errors import has_errors
from agent.jobspec.files.job import parse_job
from agent.jobspec.render.for_each import items_of
from agent.project.folder import load_folder
from agent.project.job_bundles import TRIAL_AT, bundle_of, compile_job
from agent.project.keyword_jobs import KeywordJob
from tests.cli.terminal import prime
from tests.framework.effort import examples
from tests.project.trees import write

WORDS = [
    *("4.0", "3.10", "007", "1e-3", "1E5", "0x1F", "1_000", "+1", "-0", ".5", "5.", "0.00001", "1234567890123456789"),
    *("true", "True", "FALSE", "yes", "No", "on", "null", "NULL", "~", ".inf", "12:30", "2026-01-01", "1.2.3", "="),
]
NULLS = ("null", "NULL", "~")
TEXTS = st.text("aZé東 $&'\"\\%,.:#!*-[]{}", min_size=1, max_size=8).filter(
    lambda text: text == text.strip() and "{{" not in text  # `config` is trimmed, and a template is rendered
)
PLAIN = st.one_of(
    st.sampled_from(WORDS),
    st.from_regex(r"-?[0-9]{1,20}(\.[0-9]{1,8})?", fullmatch=True),
    st.from_regex(r"[a-z]{1,3}([ ,:#'&!$][a-z]{1,3}){0,2}", fullmatch=True),
).map(lambda text: (text, text))
QUOTED = st.one_of(st.sampled_from(WORDS), TEXTS).flatmap(
    lambda text: st.sampled_from([(json.dumps(text), text), ("'" + text.replace("'", "''") + "'", text)])
)
"""How a value is typed, and the text that it stands for."""

TASK = "run: x\nenv:\n  IN_ENV: @\ntask:\n  config:\n    IN_CONFIG: @\nfor_each:\n  - @\n  - 1"
STEP = "run: x\nenv:\n  IN_ENV: @\nconfig:\n  IN_CONFIG: @\nfor_each:\n  - @"
PARAM = "params:\n  value:\n    default: @\nenv:\n  IN_ENV: '{{ .params.value }}'"
HEAD = "version: 3\nname: load\nowner: me\n"


def indented(text, depth):
    return "\n".join("  " * depth + line for line in text.splitlines())


def inline(job):
    return {"prime.yaml": f"project: shop\njobs:\n  load:\n{indented(job, 2)}"}


def in_folder(job, defaults="retries: 0"):
    return {"prime.yaml": "project: shop", "jobs/load/job.yaml": HEAD + job, "jobs/this.yaml": defaults}


FILES = {
    "prime.yaml": inline(TASK),
    "job.yaml": in_folder(TASK),
    "this.yaml": in_folder("", TASK),
    "a step in prime.yaml": inline(f"steps:\n  one:\n{indented(STEP, 2)}"),
    "a step in job.yaml": in_folder(f"steps:\n  one:\n{indented(STEP, 2)}"),
    "a step below this.yaml": in_folder("steps:\n  one:\n    for_each:\n      - @", TASK.partition("\nfor_each")[0]),
    "a param": inline(f"run: x\n{PARAM}\ntask:\n  config:\n    IN_CONFIG: @\nfor_each:\n  - @"),
}


def printed(item):
    """Return an item, given as JSON, as `{{ .item }}` prints it."""
    value = json.loads(item)
    return value if isinstance(value, str) else item


def received(files):
    """Return what the job `load` gets in `env`, `config` and `for_each`, or None if it is rejected."""
    with tempfile.TemporaryDirectory() as name:
        write(Path(name), files)
        folder = load_folder(Path(name))
        jobs = list(folder.jobs())
        if has_errors(folder.problems) or jobs[0].file.parsed.job is None:
            return None
        [job] = jobs
        spec = job.file.parsed.job
        instance = "one" if spec.steps else "shell"
        bundle = bundle_of(folder, job, spec)
        variables = compile_job(bundle, job, TRIAL_AT, instance).environment
        items = items_of(bundle, instance, scheduled_at=TRIAL_AT, started_at=TRIAL_AT)
        return [variables["IN_ENV"], variables["IN_CONFIG"], printed(items[0])]


@pytest.mark.parametrize("kind", FILES)
@settings(max_examples=examples(300))
@given(st.one_of(PLAIN, QUOTED))
@example(("4.0", "4.0"))
@example(("NULL", "NULL"))
@example(("! grep", "! grep"))
def test_a_value_arrives_unchanged_or_is_rejected(kind, value):
    typed, text = value
    found = received({path: content.replace("@", typed) for path, content in FILES[kind].items()})
    may_be_rejected = typed == text and (typed in NULLS or typed.startswith("! "))
    assert found == [text] * 3 or (found is None and may_be_rejected)


@given(st.one_of(st.sampled_from(WORDS), st.text(min_size=1).filter(str.strip)))
def test_a_string_from_python_is_printed_unchanged(text):
    keys = {"version": 3, "name": "load", "owner": "me", "run": text, "labels": {"key": text}}
    job = parse_job(KeywordJob.of_json(keys).text, "jobs.py#load").job
    assert (job.task.config["SCRIPT"], job.labels["key"]) == (text, text)


@pytest.mark.system
def test_the_tasks_of_python_and_yaml_jobs_print_the_same_values(tmp_path):
    values = [word for word in WORDS if word not in NULLS]
    script = f'printf "%s\\n" "$VALUE" >> {tmp_path}/$PRIME_JOB'
    common = f"run: {script}\nenv: {{VALUE: '{{{{ .item }}}}'}}\nfor_each:\n" + "".join(
        f"  - {one}\n" for one in values
    )
    python = (
        f"import prime\n@prime.job(for_each={values!r}, retries='1')\ndef function(item):\n"
        f"    with open({str(tmp_path / 'function')!r}, 'a') as file: file.write(item + '\\n')"
    )
    write(tmp_path / "project", {**inline(common), "jobs/jobs.py": python})
    for name in ("load", "function"):
        assert prime("job", "run", name, "--local", folder=tmp_path / "project").code == 0
        assert sorted((tmp_path / name).read_text().splitlines()) == sorted(values)
