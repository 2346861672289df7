"""Faults of every kind on a cluster under load: what was promised is kept (P1-P6, P9; docs/design/verification.md)."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.e2e.chaos import lan
from tests.e2e.documents.reader import Shell, document, follow, section

pytestmark = pytest.mark.failover


ROOT = Path(__file__).parent.parent.parent.parent


@pytest.mark.slow
@pytest.mark.timeout(600)  # the run has bounds of its own, which say what it waits for and with which seed
def test_what_was_promised_is_kept_whatever_is_killed_cut_off_filled_or_put_off() -> None:
    """The page's seed has every fault in so short a time, a clock that is two hours ahead for twelve seconds too."""
    why = lan.impossible()
    if why is not None:
        if os.environ.get("CI") == "true":
            pytest.fail(f"CI=true promises network namespaces: {why}")
        pytest.skip(why)
    shell = Shell(ROOT, os.environ)
    try:
        follow(section(document("docs/design/verification.md"), "Chaos tests"), shell)
    finally:
        shell.close()
