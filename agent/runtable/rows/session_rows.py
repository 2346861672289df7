"""The row of a sign-in at an OIDC provider (docs/design/access.md#sign-on)."""

from __future__ import annotations

from agent.runtable.rows.base_row import Count, FrozenRow

Claims = tuple[tuple[str, str], ...]
"""Pairs of a claim and one of its values."""


class Session(FrozenRow, frozen=True):
    """A sign-in. Its key is the SHA-256 of its token. It has no grants of its own: the bindings decide.

    Attributes:
        issuer: its name in the access file.
        subject: the claim `sub`. With the issuer it identifies the person or CI job.
        name: `ISSUER:NAME`, for the audit log.
        ci: it was given for a JWT, and not in a browser.
        holder: sessions with the same holder share one limit.
    """

    issuer: str
    subject: str
    name: str
    claims: Claims
    ci: bool
    holder: str
    created_at_ms: Count
    expires_at_ms: Count
