"""Which corrections of a jobs file change the step before the failed function."""

import pytest

from agent.service.jobs.code.sources import FileSet, Source
from agent.service.jobs.code.work import changed_functions

JOBS = """
import os, prime
from lib.money import euros
import mail
FACTOR = 100
RATES = {"de": 1}
RATES["fr"] = 2
RATES.update(it=3)
LIMIT = 5

def scaled(load):
    return load / FACTOR * RATES["de"]

@prime.step(retries=1)
def extract():
    return euros(scaled(1250)), open("sql/orders.sql").read(), prime.Skip

@prime.job(steps=[extract])
def load(extract):
    mail.send(extract["amout"], LIMIT, "sql/mail.sql")

prime.spec("other", after=load)
if __name__ == "__main__":
    FACTOR = load(extract())
"""
FILES = {
    "jobs.py": JOBS,
    "mail.py": "def send(*_): pass",
    "lib/money.py": "from .rounding import DIGITS\ndef euros(x): return round(x, DIGITS)",
    "lib/rounding.py": "DIGITS = 2",
}


def file_set(files):
    return FileSet(Source(path, "", content, is_template=False) for path, content in files.items())


def is_changed(path, before="", after=""):
    assert before in FILES.get(path, "")
    old = {name: text.encode() for name, text in FILES.items()}
    new = old | ({path: FILES[path].replace(before, after).encode()} if path in FILES else {})
    paths = {path, path.rpartition("/")[0]} - {""}
    return bool(changed_functions(["jobs:extract"], file_set(old), file_set(new), paths))


@pytest.mark.parametrize("manifest", ["pyproject.toml", "setup.py"])
@pytest.mark.parametrize("root", ["libs/a.b", "libs/a.b/src", "libs/a.b/python"])
def test_a_step_changes_with_a_local_package_that_it_imports(root, manifest):
    old = {
        "jobs.py": b"import common\ndef taxed(): return common.RATE\ndef other(): pass",
        f"libs/a.b/{manifest}": b"",
        f"{root}/common/__init__.py": b"from .rates import RATE",
        f"{root}/common/rates.py": b"RATE = 7",
    }
    edit = {f"{root}/common/rates.py": b"RATE = 19"}
    assert changed_functions(["jobs:taxed", "jobs:other"], file_set(old), file_set(old | edit), edit) == {"jobs:taxed"}


@pytest.mark.parametrize(
    "edit",
    [
        ("jobs.py", "1250", "12.5"),
        ("jobs.py", "load / FACTOR", "load * FACTOR"),
        ("jobs.py", "FACTOR = 100", "FACTOR = 10"),
        ("jobs.py", '["fr"] = 2', '["fr"] = 4'),
        ("jobs.py", "it=3", "it=4"),
        ("jobs.py", "LIMIT = 5", "load_dotenv()"),
        ("jobs.py", "LIMIT = 5", "LIMIT = $"),
        ("lib/money.py", "round(", "max("),
        ("lib/rounding.py", "2", "3"),
        ("sql/orders.sql",),
    ],
)
def test_a_step_changes_with_all_that_it_uses(edit):
    assert is_changed(*edit)


@pytest.mark.parametrize(
    "edit",
    [
        ("jobs.py", "amout", "amount"),
        ("jobs.py", "LIMIT = 5", "LIMIT = 6"),
        ("jobs.py", "import os,", "import json, os,"),
        ("jobs.py", "import euros", "import euros, dollars"),
        ("jobs.py", "retries=1", "retries=3"),
        ("jobs.py", "\n", "  # a comment\r\n"),
        ("lib/rounding.py", "DIGITS", "\ufeffDIGITS"),
        ("mail.py", "pass", "print()"),
        ("sql/mail.sql",),
    ],
)
def test_a_step_stays_after_a_correction_of_other_code(edit):
    assert not is_changed(*edit)
