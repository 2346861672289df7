"""For generated crontabs, an import warns about what bash really hides, and gives each line to one scheduler."""

from __future__ import annotations

import os
import random
import re
import shlex
import subprocess
from collections import Counter

import yaml

from agent.cli.cron.crontab import read_crontab
from agent.cli.cron.hidden_failures import fails_when_skipped, hidden_failures
from agent.cli.cron.host import Cron, Owner
from agent.cli.cron.jobs import convert
from tests.cli.terminal import prime
from tests.framework.effort import effort

SEED = int(os.environ.get("SEED", "0"))
CRON = Cron("UTC", {"PATH": "/usr/bin:/bin", "SHELL": "/bin/bash"})
CHOICES_MAX = 4
# Runs a script with each combination of choices. `work N` fails if bit N is set, and `[ $TN = 1 ]` is then true.
HARNESS = """
work() { if (( BITS >> $1 & 1 )); then printf F >&3; return 3; fi; printf W >&3; }
export -f work
for (( BITS = 0; BITS < 1 << $2; BITS++ )); do
    export BITS T0=$(( BITS & 1 )) T1=$(( BITS >> 1 & 1 )) T2=$(( BITS >> 2 & 1 )) T3=$(( BITS >> 3 & 1 ))
    (eval "$1") 3>&1 > /dev/null
    echo ":$?"
done
"""


class Line:
    """A random command. choices: how many programs and tests in it can go either way."""

    def __init__(self, draw):
        self.draw = draw
        self.choices = 0
        self.text = self.script(depth=2)

    def choice(self):
        self.choices += 1
        return self.choices - 1

    def script(self, depth):
        options = self.draw.choice(["", "", "", "", "set -e; ", "set -o pipefail; ", "set -eo pipefail; "])
        endings = ["; exit 0", "; code=$?; echo $code; exit $code", "; [ $? -eq 0 ] || exit 1", " || exit", " # | a"]
        return options + self.commands(depth) + self.draw.choice([*endings, *[""] * 10])

    def commands(self, depth):
        text = self.step(depth)
        for _ in range(self.draw.choice([0, 1, 1, 2])):
            text += self.draw.choice(["; ", " && ", " && ", " || "]) + self.step(depth)
        return text

    def step(self, depth):
        match self.draw.choice(["command", "command", "command", "pipe", "test", "log"]):
            case "pipe":
                return f"{self.command(depth)} | {self.command(depth)}"
            case "test":
                return f"[ $T{self.choice()} = 1 ]"
            case "log":
                return self.draw.choice(["echo 'a; b | c' > /dev/null", "true", "{ true; exit 1; }"])
        return self.command(depth)

    def command(self, depth):
        match self.draw.choice(["subshell", "group", "shell", "if", "for", *["work"] * 8] if depth else ["work"]):
            case "subshell":
                return f"( {self.commands(depth - 1)} )"
            case "group":
                return f"{{ {self.commands(depth - 1)}; }}"
            case "shell" if depth == 2:
                return f"bash {self.draw.choice(['-c', '-ec', '-o pipefail -c'])} {self.quoted(self.script(0))}"
            case "if":
                return f"if {self.draw.choice(['', '! '])}{self.step(0)}; then {self.commands(depth - 1)}; fi"
            case "for":
                return f"for n in {self.choice()} {self.choice()}; do work $n; done"
        return f"work {self.choice()}{self.draw.choice(['', '', ' 2>&1', ' >> /dev/null 2>&1'])}"

    def quoted(self, script):
        return shlex.quote(script) if "'" not in script else '"' + script.replace("$", r"\$") + '"'


def lines(draw, number):
    while number:
        line = Line(draw)
        if line.choices <= CHOICES_MAX:
            number -= 1
            yield line


def endings(script, choices):
    """Return, for each combination of choices, the programs that worked (W) or failed (F), and the exit code."""
    printed = subprocess.check_output(["bash", "-c", HARNESS, "bash", script, str(choices)], text=True)
    return [(sorted(trace), int(code)) for trace, code in (line.split(":") for line in printed.splitlines())]


def test_an_import_warns_exactly_when_bash_hides_a_failure(tmp_path):
    warned = set()
    for line in lines(random.Random(SEED), effort(short=40, long=1500)):
        where = f"SEED={SEED}: {line.text}"
        entries = read_crontab(f"@daily {line.text}".encode()).entries
        (job,) = convert(entries, Owner("deploy", str(tmp_path)), CRON).jobs
        in_cron = endings(line.text, line.choices)
        assert endings("\n".join(job.script), line.choices) == in_cron, where

        is_hidden = any("F" in trace and code == 0 for trace, code in in_cron)
        assert any(hidden_failures(job.command)) == is_hidden, where
        if fails_when_skipped(job.command):
            assert ([], 1) in in_cron, where
        warned.add(is_hidden)
    assert warned == {True, False}


def entry(draw, number):
    fields = [str(draw.randrange(60)), draw.choice(["*", "4", "*/6"]), "*", "*", draw.choice(["*", "1-5", "sun"])]
    sixth = draw.choice([None, None, None, "*", "?", "0", "2030", "MON-FRI", "*/2"])
    if sixth:
        fields.append(sixth)
    return draw.choice([" ", "\t"]).join([*fields, f"./{'six' if sixth else 'five'}.sh {number}"])


def test_repeated_imports_give_each_line_to_one_scheduler(tmp_path):
    draw = random.Random(SEED)
    crontab = []
    projects = {}
    for number in range(effort(short=8, long=60)):
        crontab = [line for line in crontab if draw.random() < 0.7]
        crontab += [entry(draw, number), f"@daily ./five.sh {draw.choice('ab')}"]
        (tmp_path / "saved").write_text("\n".join(crontab))
        options = ("--user", "deploy", "--home", tmp_path, "--out", str(number), "--again")
        assert prime("cron", "import", "saved", *options, folder=tmp_path).code == 0

        where = f"SEED={SEED}: {crontab}"
        project = yaml.safe_load((tmp_path / f"{number}/prime.yaml").read_text())
        after = (tmp_path / f"{number}/after.cron").read_text().splitlines()
        active = [line for line in crontab if not line.startswith("#")]
        commands = [job["run"].splitlines()[-1] for job in project["jobs"].values()]
        assert commands == [line[line.index("./") :] for line in active if "five" in line], where
        assert [line for line in after if not line.startswith("#")] == [line for line in active if "six" in line], where
        # The switch enables every job of a project, including those of an earlier import.
        assert projects.setdefault(project["project"], project["jobs"]) == project["jobs"], where
        if draw.random() < 0.5:
            crontab = after


class Schedulers:
    """A model of cron and prime on one host, and of a user who follows everything that an import prints.

    Attributes:
        source: the lines as a deploy tool has them.
        enabled: the command of each enabled job, by project and job.
        terminal: the user's working directory, which the commands for a switch change.
    """

    def __init__(self, home):
        self.home = self.terminal = home
        self.source = []
        self.crontab = []
        self.enabled = {}
        self.folders = []

    def runs(self):
        """Return how many schedules run each command."""
        in_cron = [line[line.index("./") :] for line in self.crontab if not line.startswith("#")]
        return Counter([*in_cron, *self.enabled.values()])

    def import_and_switch(self, out):
        (self.home / "saved").write_text("\n".join(self.crontab))
        options = ("--user", "deploy", "--home", self.home, "--out", out, "--again")
        result = prime("cron", "import", self.home / "saved", *options, folder=self.terminal)
        assert result.code == 0, result.err
        self.terminal = self.terminal / out
        self.folders.append(self.terminal)

        project = yaml.safe_load((self.terminal / "prime.yaml").read_text())
        for name, job in project["jobs"].items():
            self.enabled[project["project"], name] = job["run"].splitlines()[-1]
        for name, earlier_project in re.findall(r"prime job disable (\S+) -p (\S+)", result.err):
            self.enabled.pop((earlier_project, name), None)
        self.crontab = (self.terminal / "after.cron").read_text().splitlines()

    def undo(self):
        project = yaml.safe_load((self.terminal / "prime.yaml").read_text())["project"]
        self.enabled = {key: command for key, command in self.enabled.items() if key[0] != project}
        self.crontab = (self.terminal / "before.cron").read_text().splitlines()

    def edit(self, draw, new_line):
        match draw.choice(["add", "add and reinstall", "reinstall", "add again"]) if self.source else "add":
            case "add":
                self.source.append(new_line)
                self.crontab.append(new_line)
            case "add and reinstall":
                self.source.insert(draw.randrange(len(self.source)), new_line)
                self.crontab = list(self.source)
            case "reinstall":
                self.crontab = list(self.source)
            case "add again":
                line = draw.choice(self.source)
                self.crontab = [other for other in self.crontab if other != line] + [line]


def test_each_command_runs_once_after_any_sequence_of_edits_switches_and_undos(tmp_path):
    draw = random.Random(SEED)
    for sequence in range(effort(short=4, long=60)):
        host = Schedulers(tmp_path / str(sequence))
        host.home.mkdir()
        for step in range(6):
            host.edit(draw, f"0 {step} * * * ./{draw.choice(['load', 'export'])}.sh {step}")
            host.terminal = draw.choice([host.terminal, host.home])
            is_default_free = not (host.terminal / "crontab").exists()
            host.import_and_switch("crontab" if is_default_free else f"import-{step}")

            where = f"SEED={SEED}: {host.crontab} in {host.folders}"
            once = Counter(line[line.index("./") :] for line in host.source)
            assert host.runs() == once, where
            if draw.random() < 0.3:
                host.undo()
                assert host.runs() == once, where
