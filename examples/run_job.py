#!/usr/bin/env python3
"""Start a run of a job and wait for its end, with the standard library only.

    PRIME_HOST=http://10.0.0.1:9100,http://10.0.0.2:9100 PRIME_TOKEN=... run_job.py PROJECT JOB KEY [PARAM=VALUE ...]

KEY names the request, such as `order-17`. It is safe to repeat the program: the same key gives the same run.
"""

import itertools
import json
import os
import sys
import time
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

HOSTS = os.environ.get("PRIME_HOST", "http://127.0.0.1:9100").split(",")
TOKEN = os.environ.get("PRIME_TOKEN", "")
PATIENCE_S = 300  # for a cluster that does not respond; a run may take any time
WAIT_S = 30  # of one request


def call(path: str, body: Any = None, key: str = "") -> Any:
    """Send a request, and return the response. Try the next agent after an error that can pass."""
    headers = {"Content-Type": "application/json"}
    headers |= {"Authorization": f"Bearer {TOKEN}"} if TOKEN else {}
    headers |= {"Idempotency-Key": key} if key else {}
    data = None if body is None else json.dumps(body).encode()
    until_s = time.monotonic() + PATIENCE_S
    for number in itertools.count():
        try:
            with urlopen(Request(f"{HOSTS[0]}/api/v1/{path}", data, headers), timeout=2 * WAIT_S) as response:
                return json.load(response)
        except HTTPError as error:
            with error:
                failure = f"HTTP {error.code}: {error.read().decode(errors='replace')}"
            if error.code not in (429, 502, 503, 504):
                break
        except (OSError, HTTPException) as error:  # the request may have arrived: the key makes repeating it safe
            failure = f"{HOSTS[0]}: {error}"
        if time.monotonic() > until_s:
            break
        HOSTS.append(HOSTS.pop(0))
        time.sleep(min(0.1 * number, 5))
    raise RuntimeError(failure)


def run_job(project: str, job: str, key: str, params: dict[str, str]) -> Any:
    """Start a run unless this key has one, and return it when it has ended."""
    run = call(f"projects/{quote(project)}/jobs/{quote(job)}/runs", {"params": params}, key)["run"]
    while not run["finished_at"]:
        run = call(f"runs/{run['id']}/wait?timeout={WAIT_S}")["run"]
    return run


if __name__ == "__main__":
    if len(sys.argv) < 4 or not all("=" in pair for pair in sys.argv[4:]):
        sys.exit(__doc__)
    try:
        ended = run_job(sys.argv[1], sys.argv[2], sys.argv[3], dict(pair.split("=", 1) for pair in sys.argv[4:]))
    except RuntimeError as error:
        sys.exit(f"error: {error}")
    print(ended["id"], ended["state"])
    sys.exit(ended["state"] not in ("success", "skipped"))
