"""What a release makes of the jobs that it shipped: their hashes, commands, environments and warnings.

If a hash changes, applying an unchanged project reports a change, restarts a watcher or makes data look outdated. If a
command or a variable changes, an existing task behaves differently. After an intended change, rewrite the record with
`python -m tests.releases.job_records` and review the diff.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
import tempfile
from pathlib import Path

import msgspec

from agent.jobspec.bundle import plan
from agent.jobspec.errors import SpecError
from agent.jobspec.partitions import member_spec
from agent.jobspec.render.launch import attempt_environment, launch
from agent.plugins import with_shipped
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from agent.project.job_bundles import TRIAL_AT, bundle_of, compile_job
from agent.project.requests import archives_of
from agent.service.auth.caller import ANONYMOUS
from agent.service.context import JobFile
from agent.service.file_archives import FileArchives
from agent.service.jobs.code.comparison import CodeComparison
from agent.service.jobs.code.versions import Version
from agent.service.jobs.generated_watchers import watcher_blob
from agent.service.jobs.job_checker import unstored_blobs
from agent.store.blobs import name_of
from tests.api.harness import prime
from tests.releases.installations import ROOT, require_commit

COMMIT = "de1a05d6"  # the projects come from this commit, so editing an example does not affect the record
RELEASE = Path(__file__).parent / "0.29.0"
RECORD = RELEASE / "jobs.json"
SHOWN_CHARACTERS_MAX = 120


def read_record():
    return json.loads(RECORD.read_text())


def describe_jobs(folder):
    """Return what this checkout makes of each job, by `PROJECT FOLDER/JOB`. folder: an empty one to work in."""
    projects = folder / "projects"
    projects.mkdir()
    require_commit(COMMIT)
    paths = ["examples", ":(glob)tests/releases/*/programs/**"]
    archive = subprocess.run(["git", "-C", ROOT, "archive", COMMIT, *paths], stdout=subprocess.PIPE, check=True)
    subprocess.run(["tar", "-x", "-C", projects], input=archive.stdout, check=True)
    shutil.copytree(RELEASE / "project", projects / "project")
    return asyncio.run(_describe_projects(projects, folder / "agent"))


async def _describe_projects(projects, agent_folder):
    agent_folder.mkdir()
    described = {}
    async with prime(agent_folder) as agent:
        for project_file in sorted(projects.rglob("optimus.yaml")):
            folder = load_folder(project_file.parent)
            jobs = list(folder.jobs())
            problems = validate(folder, jobs=jobs).problems
            for job in jobs:
                name = f"{project_file.parent.relative_to(projects)}/{job.file.parsed.job.name}"
                described[name] = {
                    "hashes": await _hashes(agent.service.context, folder, job),
                    "instances": _instances(folder, job),
                    "problems": _problems(job, problems),
                }
    return described


async def _hashes(context, folder, job):
    """Return the hashes of the blob, the code and the watcher that applying a job stores."""
    file = job.file
    packed = archives_of(job)
    sent = JobFile(
        file.path,
        file.text,
        file.assets,
        file.parents,
        file.executable,
        files={entry: archive.digest for entry, archive in packed.items()},
        archives={archive.digest: archive.data for archive in packed.values()},
    )
    [blob] = unstored_blobs([sent], [file.parsed])
    archives = FileArchives(context)
    listings = await archives.receive("p", [sent], ANONYMOUS, store=False)
    version = Version.of_blob(blob, bundle_of(folder, job, blob.job).variables, with_shipped(folder.plugins))
    code = await CodeComparison(context, archives, [sent], listings).fingerprint(version)
    hashes = {"blob": _blob_hash(blob), "code": code.digest.hex(), "legacy_code": code.legacy_digest.hex()}
    if watcher := watcher_blob(context, blob):
        hashes["watcher"] = _blob_hash(watcher)
    return hashes


def _blob_hash(blob):
    return name_of(msgspec.json.encode(blob, order="deterministic"))[:32]


def _instances(folder, job):
    """Return the command and the variables of each instance of a job."""
    spec = job.file.parsed.job
    if spec.partitions:
        spec = member_spec(spec, "key")
    bundle = bundle_of(folder, job, spec)
    instances = {}
    for planned in plan(bundle):
        try:
            compiled = compile_job(bundle, job, TRIAL_AT, planned.name)
        except SpecError:  # it reads a param that only a run has
            instances[planned.name] = "needs a param"
            continue
        config = compiled.environment | compiled.secrets
        command = launch(bundle, planned.name, config, planned.executor, compiled.secrets)
        variables = attempt_environment(bundle, planned.name, TRIAL_AT, planned.name, config)
        instances[planned.name] = {
            "argv": [_shortened(word) for word in command.argv or command.entrypoint or ()],
            "image": command.image,
            "environment": {name: _shortened(value) for name, value in variables.items()},
        }
    return instances


def _shortened(text):
    return text if len(text) <= SHOWN_CHARACTERS_MAX else f"sha256:{name_of(text.encode())[:16]}"


def _problems(job, problems):
    """Return the errors and warnings that `prime job validate` reports for a job's file and its assets."""
    assets = str(Path(job.file.path).with_name("assets"))
    own = [problem for problem in problems if problem.file == job.file.path or problem.file.startswith(assets)]
    return [f"{problem.severity}: {problem.key}: {problem.message} [{problem.code}]" for problem in own]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        RECORD.write_text(json.dumps(describe_jobs(Path(temporary)), indent=1, sort_keys=True) + "\n")
