"""A script with some habits and the job that runs it, drawn from a seed and written out as files."""

from __future__ import annotations

import json
import textwrap
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from typing import Any, Final

from tests.scripts import habits
from tests.scripts.habits import OWN_FOLDER, Habit, Value
from tests.scripts.slips import SLIPS

DAY: Final = "2024-03-01"  # that a repaired job loads
FINISHED: Final = "finished"  # the topic of a script's last line
SLIP_SHARE: Final = 0.4  # of the seeds

_SHELL_START: Final = r"""send() { printf '%s\n' "$*" >> "$OUTSIDE/sent"; }"""
_PYTHON_START: Final = """\
import os, shutil, subprocess, sys
from pathlib import Path

def path(text):
    return Path(os.path.expandvars(text))

def read(file):
    return path(file).read_text() if path(file).exists() else ""

def write(file, text):
    path(file).parent.mkdir(parents=True, exist_ok=True)
    path(file).write_text(text)

def link(folder, target):
    subprocess.run(f'rm -rf "{folder}"; ln -s "{target}" "{folder}"', shell=True, check=True)

def send(topic, value=""):
    with path("$OUTSIDE/sent").open("a") as file:
        file.write(f"{topic} {value}\\n")
"""
_FLAKY: Final = Habit(
    topic="flaky",
    about=(),
    shell='if [ ! -e "$OUTSIDE/is-up" ]; then touch "$OUTSIDE/is-up"; exit 1; fi',
    python='if not read("$OUTSIDE/is-up"):\n    write("$OUTSIDE/is-up", "yes")\n    raise ConnectionError',
)
_ROWS: Final = (
    "WITH orders(customer, region, day) AS (VALUES ('acme', 'eu', '2026-03-02'), ('globex', 'us', '2026-03-03'))\n"
    "SELECT customer FROM orders WHERE "
)


@dataclass(frozen=True, kw_only=True)
class Case:
    """A script and its job.

    Attributes:
        name: of the job, and of the script's folder.
        kind: "shell" (a script in a file), "inline" (in the job's SCRIPT), "python" or "function".
        layout: what else the job runs: "nothing", a step "before" or "after" the script, or a post "hook". A "repair"
            has both steps, and its second run is the repair of the first.
        is_flaky: its first attempt fails just before its end, and the job has retries.
        repeats_params: its second run takes the params of the first with `--params-from`.
    """

    seed: int
    name: str
    kind: str
    habits: tuple[Habit, ...]
    has_workdir: bool
    layout: str
    is_flaky: bool
    repeats_params: bool

    @property
    def value(self) -> Value | None:
        """Its param, if it has one."""
        return next((habit.value for habit in self.habits if habit.value), None)

    @property
    def is_harmless(self) -> bool:
        """Whether prime has no reason to complain about it."""
        return all(habit.is_harmless for habit in self.habits)

    @property
    def is_in_project_file(self) -> bool:
        """Whether its job is an inline job of prime.yaml."""
        return any(habit.job_text for habit in self.habits)

    @property
    def is_followed(self) -> bool:
        """Whether its user starts its first run with `prime job run --follow`."""
        return any(habit.is_followed for habit in self.habits)

    def intended(self) -> Case:
        """Return it as it runs in its checkout."""
        return replace(self, habits=tuple(habit.intended or habit for habit in self.habits))

    def edited(self) -> Case:
        """Return its second version."""
        return replace(self, habits=tuple(habit.edited or habit for habit in self.habits))

    def named(self, text: str) -> str:
        """Return a text of one of its habits with the name filled in."""
        return text.replace(OWN_FOLDER, self.name)

    def other_commands(self) -> tuple[str, str]:
        """Return the shell commands that run before and after the script; "" = there is none."""
        sent = '>> "$OUTSIDE/sent"'
        if self.layout == "repair":
            return "true", f'test -e "$OUTSIDE/warehouse" && echo load $(cat parts/*) {sent}'
        if self.layout == "before":
            return "echo 3 > rows.csv" if self.hands_over else f"echo other step {sent}", ""
        if self.layout in ("after", "hook"):
            return "", f'echo "other $(cat rows.csv)" {sent}' if self.hands_over else f"echo other step {sent}"
        return "", ""

    @property
    def hands_over(self) -> bool:
        """Whether the script and its other step or hook pass a file between them."""
        return self.has_workdir and self.layout in ("before", "after", "hook")

    def shell_script(self) -> str:
        """Return the script for a shell, which expects $HERE."""
        lines = [_SHELL_START]
        if self.value and self.value.channel == "argument":
            lines.append("VALUE=$1")
        if self.hands_over:
            lines.append('send other "$(cat rows.csv)"' if self.layout == "before" else "echo 3 > rows.csv")
        lines += [habit.shell for habit in self._all_habits()]
        return self.named("\n".join([*lines, f"send {FINISHED}\n"]))

    def python_body(self) -> str:
        """Return the statements of the script for Python, which expect $HERE and `value`."""
        lines = []
        if self.hands_over:
            lines.append(
                'send("other", read("rows.csv").strip())' if self.layout == "before" else 'write("rows.csv", "3")'
            )
        lines += [habit.python for habit in self._all_habits()]
        return self.named("\n".join([*lines, f'send("{FINISHED}")\n']))

    def _all_habits(self) -> tuple[Habit, ...]:
        return (*self.habits, _FLAKY) if self.is_flaky else self.habits

    def repository(self) -> dict[str, str]:
        """Return the files of the script's checkout, which are also those of the prime project."""
        files = {name: self.named(text) for habit in self.habits for name, text in habit.files.items()}
        if self.kind in ("shell", "inline"):
            files["run.sh"] = f'#!/bin/sh\nHERE=$(cd "$(dirname "$0")" && pwd)\n{self.shell_script()}'
        else:
            files["run.py"] = (
                f'{_PYTHON_START}\nos.environ["HERE"] = str(Path(__file__).absolute().parent)\n'
                f'value = sys.argv[1] if sys.argv[1:] else os.getenv("VALUE")\n{self.python_body()}'
            )
        beside = {self.named(name): text for habit in self.habits for name, text in habit.beside.items()}
        return {f"{self.name}/{name}": text for name, text in files.items()} | beside

    def query(self, condition: str) -> str:
        """Return the script's SQL."""
        return f"{_ROWS}{condition}\n"

    def project_files(self, outside: Path) -> dict[str, str]:
        """Return its files in a prime project."""
        files = self.repository()
        if self.is_in_project_file:
            return files
        if self.kind in ("inline", "function"):  # the job has the code
            del files[f"{self.name}/run.{'sh' if self.kind == 'inline' else 'py'}"]
            files[f"{self.name}/README"] = "the script's folder"
        if self.kind == "function":
            return files | {f"jobs/{self.name}_jobs.py": self._function(outside)}
        if self.value and self.value.channel == "sql":
            files[f"jobs/{self.name}/assets/query.sql"] = self.query(self.value.template)
        return files | {f"jobs/{self.name}/job.yaml": json.dumps(self._yaml_job(outside), indent=2)}

    def project_file_entry(self, outside: Path) -> str:
        """Return its job as an entry of `jobs` in prime.yaml."""
        lines = [f"{key}: {json.dumps(value)}" for key, value in self._common_keys(outside).items()]
        lines += [self.named(habit.job_text) for habit in self.habits if habit.job_text]
        return f"  {self.name}:\n" + textwrap.indent("\n".join(lines), "    ") + "\n"

    def _common_keys(self, outside: Path) -> dict[str, Any]:
        keys: dict[str, Any] = {"files": [self.name], "env": {"OUTSIDE": str(outside)}}
        for habit in self.habits:
            keys["env"] |= {self.named(name): self.named(text) for name, text in habit.env.items()}
            for key, values in (*habit.keys.items(), ("secrets", habit.secrets)):
                if values:
                    keys[key] = [*keys.get(key, ()), *map(self.named, values)]
            if habit.state:
                keys["state"] = habit.state
            if habit.timezone:
                keys["timezone"] = habit.timezone
        if any(habit.lists_no_files for habit in self.habits):
            del keys["files"]
        if self.value and self.value.channel == "env":
            keys["env"]["VALUE"] = self.value.template
        if self.has_workdir:
            keys["workdir"] = "shared"
        if self.layout == "hook":
            config = {"SCRIPT": self.other_commands()[1]}
            keys["hooks"] = [{"name": "shell", "instance": "tell", "hooktype": "post", "config": config}]
        return keys

    def _yaml_job(self, outside: Path) -> dict[str, Any]:
        job = {"version": 3, "name": self.name, "owner": "me", "behavior": {}, **self._common_keys(outside)}
        if self.value:
            job["params"] = {self.value.name: self.value.declared}
        if self.is_flaky:
            job["behavior"]["retry"] = {"count": 2, "delay": "0s"}
        if self.layout == "repair":
            job["schedule"] = {"start_date": "2024-02-28", "end_date": "2024-03-03", "interval": "0 2 * * *"}
            job["window"] = {"size": "1d"}
            job["behavior"]["needs_ticks"] = "all"
        plugin, config = self._task()
        before, after = self.other_commands()
        if self.layout in ("nothing", "hook"):
            return job | {"task": {"name": plugin, "config": config}}
        steps: dict[str, Any] = {"first": {"task": "shell", "config": {"SCRIPT": before}}} if before else {}
        steps["script"] = {"task": plugin, "config": config, "after": [*steps]}
        if after:
            steps["last"] = {"task": "shell", "config": {"SCRIPT": after}, "after": ["script"]}
        return job | {"steps": steps}

    def _task(self) -> tuple[str, dict[str, str]]:
        value = self.value
        argument = f"{value.quote}{value.template}{value.quote}" if value and value.channel == "argument" else ""
        if self.kind == "python":
            return "python", {"FILE": f"{self.name}/run.py", "ARGS": argument}
        if self.kind == "shell":
            return "shell", {"SCRIPT": f'sh "{self.name}/run.sh" {argument}'}
        return "shell", {"SCRIPT": f'HERE="{self.name}"\nset -- {argument}\n{self.shell_script()}'}

    def _function(self, outside: Path) -> str:
        keys = self._common_keys(outside) | {"owner": "me"}
        if self.is_flaky:
            keys |= {"retries": 2, "retry_delay": "0s"}
        value = self.value
        body = f'os.environ["HERE"] = os.path.abspath("{self.name}")\n'
        if value:
            body += 'value = os.environ["VALUE"]\n' if value.channel == "env" else f"value = {value.as_text}\n"
        options = ", ".join(f"{key}={item!r}" for key, item in keys.items())
        first = ""
        if self.layout == "before":
            first = f"def first():\n    subprocess.run({self.other_commands()[0]!r}, shell=True, check=True)\n\n"
            options += ", steps=[first]"
        return (
            f"{_PYTHON_START}\nfrom datetime import datetime\nfrom typing import Literal\nimport prime\n\n{first}"
            f"@prime.job({options})\ndef {self.name}({f'{value.name}: {value.annotation}' if value else ''}):\n"
            f"{textwrap.indent(body + self.python_body(), '    ')}"
        )


def draw(seed: int) -> Case:
    """Return the case of a seed."""
    case = _with_habits(seed)
    rng = Random(f"slip {seed}")
    has_slip = case.layout != "repair" and rng.random() < SLIP_SHARE
    return _with_slip(case, rng.choice(SLIPS)(rng)) if has_slip else case


def _with_slip(case: Case, slip: Habit) -> Case:
    """Return a case with a slip instead of its habits, in a job that can have that slip."""
    case = replace(case, habits=(slip,), is_flaky=False)
    if slip.job_text:
        return replace(case, kind="shell", layout="nothing", has_workdir=False)
    if slip.state and case.kind == "function":  # a function has `prime.State` instead
        return replace(case, kind="python")
    return case


def _with_habits(seed: int) -> Case:
    rng = Random(seed)
    layout = rng.choice(["nothing"] * 9 + ["before", "after", "hook"] * 3 + ["repair"])
    if layout == "repair":
        drawn = [habits.splits_accounts()]
    else:
        groups = rng.sample([habits.WITH_FILES, habits.WITH_SURROUNDINGS, habits.WITH_PARAMS], rng.choice([1, 1, 2]))
        drawn = [rng.choice(group)(rng) for group in groups]
    has_query = any(habit.value and habit.value.channel == "sql" for habit in drawn)
    needs_keep = any("keep" in form.keys for habit in drawn for form in (habit, *habit.remedies.values()))
    fits_a_function = not has_query and layout not in ("after", "repair")
    return Case(
        seed=seed,
        name=f"job{seed}",
        kind=rng.choice(["shell", "shell", "inline", "python", *["function"] * fits_a_function]),
        habits=tuple(drawn),
        has_workdir=(rng.random() < 0.4 and not needs_keep) or layout == "repair",
        layout=layout,
        is_flaky=rng.random() < 0.15 and layout != "repair",
        repeats_params=rng.random() < 0.3 or any(habit.edited for habit in drawn),
    )
