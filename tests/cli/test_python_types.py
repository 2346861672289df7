"""A type checker accepts every keyword of the decorators, and catches a misspelt one."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import prime
from agent.schema.json_schema import schema_of
from prime._calls import _OF_STEP
from prime._specs import OF_FUNCTIONS

ROOT = Path(prime.__file__).parent.parent
NOT_FOR_FUNCTIONS = {"run", "requirements", "asset"}


@pytest.mark.system
def test_mypy_reports_only_the_misspelt_keywords(tmp_path):
    keys = schema_of("job")["properties"]
    step_keys = keys["steps"]["additionalProperties"]["properties"].keys()
    lines = ["import prime, typing", "value: typing.Any", "prime.job(retires=3)", "prime.step(timout='1m')"]
    lines += [f"prime.job({keyword}=value)" for keyword in {*keys, *OF_FUNCTIONS, "assets"} - NOT_FOR_FUNCTIONS]
    lines += [f"prime.step({keyword}=value)" for keyword in {*_OF_STEP, *step_keys} - NOT_FOR_FUNCTIONS]
    options = ["--config-file=", "--follow-imports=silent", "--no-site-packages", f"--cache-dir={tmp_path}"]
    command = [sys.executable, "-m", "mypy", *options, "-c", "\n".join(lines)]
    checked = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert set(re.findall(r":(\d+): error", checked.stdout)) == {"3", "4"}, checked.stdout + checked.stderr
