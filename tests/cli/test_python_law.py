"""The law of functions: a pipeline on prime gives what its plain calls give, with the same types and order of keys."""

from __future__ import annotations

import importlib
import inspect
import os
import random
import sys
import tempfile
from pathlib import Path
from typing import Any

import pytest

import prime as package
from tests.cli.functions import client, folder, free_places, ok
from tests.cli.project import Prime
from tests.framework.effort import effort
from tests.plugins.attempts import write

__all__ = ["client", "folder", "free_places"]
pytestmark = [pytest.mark.system, pytest.mark.e2e]

KINDS = '''\
import dataclasses, enum, importlib, tempfile, typing
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from uuid import UUID
from zoneinfo import ZoneInfo
import prime

load = importlib.import_module


@dataclasses.dataclass(frozen=True)
class Box:
    content: object


class Pair(typing.NamedTuple):
    left: object
    right: object


class Colour(enum.Enum):
    RED = (1, 0)


def file(name, data):
    (path := Path(tempfile.mkdtemp(dir=FILES), name)).write_bytes(data)
    return prime.File(path)


def seen(value):
    """Return all that a function can find out about a value, as JSON."""
    kind = type(value)
    if isinstance(value, prime.File):
        inner = [value.path.name, value.path.read_bytes().hex()]
    elif isinstance(value, dict):
        inner = [[seen(key), seen(one)] for key, one in value.items()]
    elif isinstance(value, list | tuple):
        inner = [*map(seen, value)]
    elif isinstance(value, set | frozenset):
        inner = sorted(map(seen, value), key=repr)
    elif isinstance(value, Box) or kind.__name__ == "Order":
        inner = seen(vars(value))
    elif kind.__module__.startswith("pandas"):
        inner = [repr(value.dtypes), repr(value.index), repr(value.to_dict())]
    else:
        inner = repr(value)
    return [kind.__name__, inner]
'''
MODEL = "import pydantic\nclass Order(pydantic.BaseModel):\n    day: date\n    extra: object\n"
HASHABLE = [
    *(
        "None",
        "True",
        "-0.0",
        "1.0",
        "2**70",
        "10**400",
        "''",
        "'{{ .x }} \\u2028\\U0001f600\\0'",
        "'$'",
    ),
    *("float('inf')", "float('nan')", "Decimal('12.50')", "UUID(int=7)", "Path('a/../b')", "date(2026, 3, 1)", "()"),
    *("time(2, 30, fold=1)", "timedelta(-1, 2, 3)", "datetime(2026, 3, 1)", "Colour.RED", "frozenset({1, 'a'})"),
    "datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo('Europe/Berlin'), fold=1)",
    "datetime(2026, 3, 1, tzinfo=timezone(timedelta(hours=-3)))",
]
PLAIN = ["{}", "[]", "{'return_value': 1}", "{'$': 'date', 'v': 'x'}", "{'b': 1, 'a': 2}", "file('a b.csv', b'\\0a,b')"]
PLAIN += ["{b'\\xff\\0': b''}"]
LARGE = ["b'x' * 1_100_000"]  # above the size of outputs
OF_PACKAGES = [
    "Order(day='2026-03-01', extra=(1, Decimal(2)))",
    "load('numpy').arange(6, dtype='int16').reshape(2, 3)",
    "load('numpy').float32(1.5)",
    "load('pandas').DataFrame({'b': [1, None], 'a': [date.min, (1,)]}, load('pandas').date_range('2026', None, 2))",
    "load('pandas').Series(['x', 'y'], dtype='category', name='kind')",
    "load('polars').DataFrame({'b': [1, None], 'a': [date(2026, 3, 1), None]})",
    "load('polars').Series('s', [1.5])",
    "load('pyarrow').table({'b': [1], 'a': ['x']})",
]
NESTS = (
    "[{}, {}]",
    "({}, {})",
    "{{'z': {}, 'a': {}}}",
    "Pair({}, {})",
    "Box([{}, {}])",
    "{{@: {}, 'k': {}}}",
    "[{}, {{@}}, {}]",
)


def nested(chance: random.Random, leaves: list[str]) -> str:
    """Return an expression that has all of these."""
    if len(leaves) == 1:
        return leaves[0]
    cut, form = chance.randrange(1, len(leaves)), chance.choice(NESTS)
    key = chance.choice(HASHABLE).replace("{", "{{").replace("}", "}}")
    return form.replace("@", key).format(nested(chance, leaves[:cut]), nested(chance, leaves[cut:]))


def pipeline(chance: random.Random, leaves: list[str], size: int) -> tuple[str, dict[str, str]]:
    """Return a jobs file with steps and a job after them, and the source of `for_each` for each function."""
    leaves = chance.sample(leaves, len(leaves))
    names = [*(f"step{number}" for number in range(size)), "first", "second"]
    sources = {chance.choice(names[1:-1]): "step0", **({"second": "first"} if chance.random() < 0.5 else {})}
    text = "from kinds import *\nimport prime\n"
    for number, name in enumerate(names):
        before = ["first"] if name == "second" else names[:number]
        arguments = [one for one in before if one == before[-1] or chance.random() < 0.5]
        arguments += ["item"] if name in sources else []
        keys = [f"for_each={sources[name]}"] if name in sources else []
        if chance.random() < 0.5:
            constant = nested(chance, chance.sample(HASHABLE, 2))
            arguments, keys = [*arguments, "constant"], [*keys, f"args={{'constant': {constant}}}"]
        own = nested(chance, leaves[number :: len(names)])
        keys += {"first": [f"steps=[{', '.join(chance.sample(names[:size], size))}]"], "second": ["after=first"]}.get(
            name, []
        )
        text += (
            f"\n@prime.{'step' if number < size else 'job'}({', '.join(keys)})\ndef {name}({', '.join(arguments)}):\n"
        )
        passed = [own, f"({''.join(f'{one}, ' for one in arguments)})"]
        text += f"    return [{', '.join(passed)}]\n"
    return text, {name: sources.get(name, "") for name in names}


def called(module: Any, sources: dict[str, str]) -> Any:
    """Return the value of the last function when Python alone calls them."""
    values: dict[str, Any] = {}
    for name, source in sources.items():
        function = getattr(module, name)
        (keys,) = (
            [package.STEPS[id(function)][1]]
            if id(function) in package.STEPS
            else [job.keys for job in package.DEFINED if job.function is function]
        )
        given = {one: values[one] for one in inspect.signature(function).parameters if one in values} | keys.get(
            "args", {}
        )
        values[name] = [function(item=item, **given) for item in values[source]] if source else function(**given)
    return values["second"]


@pytest.mark.parametrize("start", ["warm", pytest.param(None, marks=pytest.mark.system, id="cold")])
@pytest.mark.parametrize("number", range(effort(short=3, long=24)))
def test_a_pipeline_gives_the_value_of_its_plain_calls(
    number: int, start: str | None, ask: Prime, folder: Path, client: package.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    chance, has_packages = random.Random(f"{os.environ.get('SEED', '')}-{number}"), number % 3 == 2
    leaves = OF_PACKAGES + PLAIN if has_packages else HASHABLE + PLAIN + (LARGE if number % 3 else [])
    text, sources = pipeline(chance, leaves, 1 if has_packages else chance.randint(2, 4))
    files = {
        "kinds.py": f"{'import pandas' * has_packages}\n{KINDS}FILES = '{folder}'\n{MODEL if has_packages else ''}",
        "jobs/law_jobs.py": text,
    }
    config = {"INSTALL": "false", "PYTHON": sys.executable, "WARM_START": "true" if start else "false"}
    write(folder, {**files, "jobs/this.yaml": f"task: {{config: {config}}}"})
    ok(ask, "job", "apply", "--python", sys.executable)
    ok(ask, "job", "run", "second", "--upstream", "--wait")

    monkeypatch.setattr(tempfile, "tempdir", str(folder.parent))  # the caller of `value` owns the copies of files
    for path in (folder, folder / "jobs"):
        monkeypatch.syspath_prepend(path)
    try:
        module = importlib.import_module("law_jobs")
        (run,) = client.request(f"runs?project={client.project}&job=second")["runs"]
        assert module.seen(client.value(run["id"])) == module.seen(called(module, sources)), text
        instances = client.request(f"runs/{run['id']}")["run"]["instances"]
        assert start in {attempt["facts"].get("start") for one in instances for attempt in one["attempts"]}
    finally:
        for name in ("kinds", "law_jobs"):
            sys.modules.pop(name, None)
