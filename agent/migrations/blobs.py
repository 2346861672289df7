"""The decoders of stored jobs and bundles. Blobs are named by their hash, so they are never rewritten."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import msgspec
from msgspec import UNSET, UnsetType

from agent.jobspec.bundle import Bundle
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec
from agent.migrations.old_plugins import with_program_names


class _Tags(msgspec.Struct, frozen=True, gc=False):
    """The fields that say which release stored a job. A decoded job cannot tell, because it has their defaults."""

    edition: str | UnsetType = UNSET
    level: int | UnsetType = UNSET


class _Tagged(msgspec.Struct, frozen=True, gc=False):
    job: _Tags


_jobs: Final = msgspec.json.Decoder(JobBlob)
_bundles: Final = msgspec.json.Decoder(Bundle)
_tagged: Final = msgspec.json.Decoder(_Tagged)


def load_job(data: bytes) -> JobBlob:
    """Return the job in a blob of any release. Raises msgspec.DecodeError."""
    blob = _jobs.decode(data)
    job = _with_stored_tags(blob.job, data)
    return blob if job is blob.job else msgspec.structs.replace(blob, job=job)


def load_bundle(data: bytes) -> Bundle:
    """Return the bundle in a blob of any release. Raises msgspec.DecodeError.

    To execute it, pass it through `old_defaults.spelled_out`.
    """
    bundle = _bundles.decode(data)
    job = _with_stored_tags(bundle.job, data)
    if job is bundle.job:
        return bundle
    plugins = {name: with_program_names(plugin) for name, plugin in bundle.plugins.items()}
    return replace(bundle, job=job, plugins=plugins)


def _with_stored_tags(job: JobSpec, data: bytes) -> JobSpec:
    """Return a job without the tags that its blob lacks. Every blob or bundle that is made from it lacks them too."""
    tags = _tagged.decode(data).job
    return job if tags.level and tags.edition else replace(job, edition=tags.edition, level=tags.level)
