"""A reader that imports nothing of its producer."""

import json
from pathlib import Path

import prime


@prime.job(needs=["fetch", "load", "script"])
def report(fetch):
    print("wrote plain", fetch["status"] == 200, fetch["point"])
    print("wrote inputs", sorted(json.loads(Path(".inputs.json").read_text())["fetch"][0]["outputs"].items()))
