"""The decoders of stored jobs and bundles. Blobs are named by their hash, so they are never rewritten."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import msgspec
from msgspec import UNSET, UnsetType

from agent.jobspec.bundle import Bundle
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec


class _Tag(msgspec.Struct, gc=False):
    edition: str | UnsetType = UNSET


class _Tagged(msgspec.Struct, gc=False):
    job: _Tag


_jobs: Final = msgspec.json.Decoder(JobBlob)
_bundles: Final = msgspec.json.Decoder(Bundle)
_tags: Final = msgspec.json.Decoder(_Tagged)


def load_job(data: bytes) -> JobBlob:
    """Return the job in a blob of any release. Raises msgspec.DecodeError."""
    blob = _jobs.decode(data)
    return blob if _has_tag(data) else msgspec.structs.replace(blob, job=untagged(blob.job))


def load_bundle(data: bytes) -> Bundle:
    """Return the bundle in a blob of any release. Raises msgspec.DecodeError.

    To execute it, pass it through `old_defaults.spelled_out`.
    """
    bundle = _bundles.decode(data)
    return bundle if _has_tag(data) else replace(bundle, job=untagged(bundle.job))


def untagged(job: JobSpec) -> JobSpec:
    """Return a job without its format tag. It then keeps the old defaults in every bundle or blob made from it."""
    return replace(job, edition=UNSET)


def _has_tag(data: bytes) -> bool:
    """Return whether a blob has the format tag. The decoded job cannot tell, because the field has a default."""
    return _tags.decode(data).job.edition is not UNSET
