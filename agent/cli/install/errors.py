"""The errors of `prime install`. Each class has its own exit code."""

from __future__ import annotations

from agent.cli.common import REFUSED, RUN_FAILED, UNREACHABLE, USAGE
from agent.errors import PrimeError


class InstallError(PrimeError):
    """The options or this host do not allow an installation. Nothing has been changed.

    hint: what to do. details: lines to print before the error.
    """

    exit_code = USAGE

    def __init__(self, message: str, hint: str, details: str = "") -> None:
        super().__init__(message)
        self.hint = hint
        self.details = details


class ClusterUnreachable(InstallError):
    """No agent of the cluster accepts a connection with this key. Nothing has been changed."""

    exit_code = UNREACHABLE


class OtherInstallation(InstallError):
    """The host has an installation that differs from the planned one. Nothing has been changed."""

    exit_code = REFUSED


class StepFailed(InstallError):
    """A step failed. A rerun continues from there."""

    exit_code = RUN_FAILED
