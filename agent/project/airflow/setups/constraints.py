"""The constraints that Airflow publishes for each release: the versions with which its image was built."""

from __future__ import annotations

import os
import sys
from http.client import HTTPException
from typing import Final
from urllib.error import HTTPError
from urllib.request import urlopen

from agent.project.airflow.setups.setup import Setup
from agent.project.airflow.versions import is_airflow, pins_in

SETTING: Final = "PRIME_AIRFLOW_CONSTRAINTS"  # the URL of a mirror, or `off`
_PUBLISHED: Final = "https://raw.githubusercontent.com/apache/airflow"
_TIMEOUT_S: Final = 10
_BYTES_MAX: Final = 1024 * 1024  # a real file has about 20 KiB


def published_constraints(setup: Setup, release: str, python: str) -> dict[str, str]:
    """Return the version of each package, or none with a note. python: "" = that of prime."""
    base = os.environ.get(SETTING) or _PUBLISHED
    file = f"constraints-{python or f'3.{sys.version_info.minor}'}.txt"
    if base == "off":
        setup.note(f"the Airflow {release} constraints are not used, because {SETTING} is off")
        return {}
    url = f"{base.rstrip('/')}/constraints-{release}/{file}"
    try:
        pins = _download(url)
    except (OSError, HTTPException, ValueError) as error:
        if isinstance(error, HTTPError):
            error.close()
        setup.note(
            f"cannot read the Airflow {release} constraints from {url} ({getattr(error, 'reason', error)}), so "
            f"packages may differ from its image. To use them, save {file} in this folder or set {SETTING} to a "
            "mirror, delete the new files, and run `prime init` again"
        )
        return {}
    setup.note(f"unpinned packages follow the Airflow {release} constraints where possible")
    return {name: version for name, version in pins.items() if not is_airflow(name)}


def _download(url: str) -> dict[str, str]:
    """Return the pins in a file. Its options have no effect. Raises OSError, HTTPException, ValueError."""
    if not url.startswith(("https://", "http://")) or "@" in url.split("/")[2]:
        raise ValueError("expected an HTTP or HTTPS URL without credentials")
    with urlopen(url, timeout=_TIMEOUT_S) as response:  # noqa: S310  the scheme is checked
        data = response.read(_BYTES_MAX)
        if response.read(1) or response.length:
            raise ValueError("the file is too large or incomplete")
    if not (pins := pins_in(line.partition("#")[0].strip() for line in data.decode("utf-8-sig").splitlines())):
        raise ValueError("expected lines such as NAME==VERSION")
    return pins
