"""Slips that turn a working script into a green job that does less, each with look-alikes that are correct.

A slip is in the port, so the script's checkout runs what the user meant: the habit's `intended` form, or its
`first_commands` and then the script, stopping at the first failure.
"""

from __future__ import annotations

import textwrap
from dataclasses import replace
from random import Random
from typing import Final

from tests.scripts.habits import LOST, OWN_FOLDER, PASSWORDS, SCRIPT_COMMAND, Draw, Habit

_FETCH_FILES: Final = {
    "fetch.sh": "#!/bin/sh\necho 3 > fetched.csv\n",
    "fetch.py": "open('fetched.csv', 'w').write('3')\n",
    "slow.sh": "sleep 0.5; echo 3 > fetched.csv\n",
    "broken.sh": "exit 1\n",
    "broken.py": "raise SystemExit(1)\n",
}


def _look_alike(habit: Habit) -> Habit:
    return replace(habit, is_harmless=True, is_look_alike=True)


def _loads_after(commands: tuple[str, ...], job_text: str, *about: str) -> Habit:
    """Return the habit of loading a file that earlier commands have fetched."""
    return Habit(
        topic="fetched",
        about=about,
        shell='send fetched "$(cat fetched.csv)"; rm -f fetched.csv',
        python="",
        files=_FETCH_FILES,
        first_commands=commands,
        job_text=job_text,
    )


def _run(style: str, *lines: str) -> str:
    return f"run: {style}\n" + textwrap.indent("\n".join(lines), "  ")


# -- in a job of prime.yaml ------------------------------------------------------------------------------------------


def folds_two_commands(rng: Random) -> Habit:
    """Its `run` has a command on each line, but no `|`."""
    fetch = rng.choice(["sh {}/fetch.sh", "python3 -S {}/fetch.py", "RETRIES=3 sh {}/fetch.sh", "/bin/sh {}/fetch.sh"])
    fetch = fetch.format(OWN_FOLDER)
    style = rng.choice(["", ">", ">-"])

    def written(text: str) -> Habit:
        return _loads_after((fetch,), text, "YAML joins")

    block = _look_alike(written(_run("|", fetch, SCRIPT_COMMAND)))
    if rng.random() < 0.6:
        return replace(written(_run(style, fetch, SCRIPT_COMMAND)), remedies={r"run: \|": block})
    lines = rng.choice(
        [
            (f"{fetch} &&", SCRIPT_COMMAND),
            (fetch, f"&& {SCRIPT_COMMAND}"),
            (fetch, "", SCRIPT_COMMAND),
            (fetch, "--verbose &&", "env", SCRIPT_COMMAND),
        ]
    )
    return _look_alike(written(_run(style, *lines)))


def chains_before_another_line(rng: Random) -> Habit:
    """Its strict script has `a && b` before its last line, and `a` fails."""
    failing = rng.choice(
        [
            f"sh {OWN_FOLDER}/broken.sh",
            f"python3 -S {OWN_FOLDER}/broken.py",
            f"RETRIES=3 bash {OWN_FOLDER}/broken.sh > /dev/null",
            f"cp {OWN_FOLDER}/missing.csv fetched.csv",
            f"tar -xf {OWN_FOLDER}/missing.tar",
            'git -C "$OUTSIDE/missing" pull',
        ]
    )
    fetch = f"sh {OWN_FOLDER}/fetch.sh"

    def written(commands: tuple[str, ...], *lines: str) -> Habit:
        return _loads_after(commands, _run("|", *lines), "before `&&`")

    both = (failing, fetch)
    if rng.random() < 0.6:
        chain = rng.choice(["{} && {}", "{} &&\n  {}", "{} \\\n  && {}", "echo start && {} && {}"]).format(*both)
        own_lines = replace(written(both, *both, SCRIPT_COMMAND), is_look_alike=True)
        return replace(written(both, chain, SCRIPT_COMMAND), remedies={"own line": own_lines})
    correct = [
        written((fetch,), f"{fetch} && {SCRIPT_COMMAND}"),
        written((fetch,), f"{fetch} && echo fetched || exit 1", SCRIPT_COMMAND),
        written((fetch,), f"[ -e {OWN_FOLDER}/cached.csv ] && echo cached", fetch, SCRIPT_COMMAND),
        written((fetch,), f"if {failing} && true; then echo cached; fi", fetch, SCRIPT_COMMAND),
        written((fetch,), "git diff --quiet --no-index /dev/null /dev/null && echo same", fetch, SCRIPT_COMMAND),
    ]
    return _look_alike(rng.choice(correct))


def lists_steps_in_order(rng: Random) -> Habit:
    """Its steps share a folder, and are written as a sequence, as in GitHub Actions."""
    fetch = f"sh {OWN_FOLDER}/slow.sh"

    def written(**after: list[str]) -> Habit:
        commands = {"login": "echo ready", "fetch": fetch, "load": SCRIPT_COMMAND}
        steps = [
            f"  {name}:\n    run: {commands[name]}" + (f"\n    after: {earlier}" if earlier else "")
            for name, earlier in after.items()
        ]
        return _loads_after((fetch,), "\n".join(["workdir: shared", "steps:", *steps]), "run concurrently")

    chain = _look_alike(written(login=[], fetch=["login"], load=["fetch"]))
    if rng.random() < 0.6:
        slips = [
            written(fetch=[], load=[]),
            written(login=[], fetch=[], load=[]),
            written(login=[], fetch=["login"], load=[]),
        ]
        return replace(rng.choice(slips), remedies={"`after": chain})
    correct = [
        written(login=[], fetch=[], load=["login", "fetch"]),
        written(load=["fetch"], fetch=[]),
        written(login=[], fetch=["login"], load=["fetch"]),
    ]
    return _look_alike(rng.choice(correct))


def prints_a_secret_into_a_command(rng: Random) -> Habit:
    """Its command sets the script's password from a template."""
    name, password = f"{OWN_FOLDER}_PASSWORD", rng.choice(PASSWORDS)

    def written(template: str) -> Habit:
        return Habit(
            topic="password",
            about=(name,),
            shell=f'send password "${name}"',
            python="",
            dotenv=f"{name}='{password}'\n",
            secrets=(name,),
            hidden=password,
            job_text=_run("|", "set -x", f"{name}={template} {SCRIPT_COMMAND}"),
        )

    quoted = _look_alike(written(f"{{{{ shellQuote .secret.{name} }}}}"))
    if rng.random() < 0.7:
        quote = rng.choice(["", "'", '"'])
        return replace(written(f"{quote}{{{{ .secret.{name} }}}}{quote}"), remedies={"shellQuote": quoted})
    return quoted


# -- in a script -----------------------------------------------------------------------------------------------------


def uploads_in_the_background(rng: Random) -> Habit:
    """It starts an upload, and ends without waiting for it. The upload is quick, slow or broken."""
    start = rng.choice(["sh -c '{}' &", "nohup sh -c '{}' > /dev/null 2>&1 &", "({}) &"])
    options = rng.choice(["", ", start_new_session=True"])
    upload = 'sleep {}; echo upload done >> "$OUTSIDE/sent"'

    def uploading(command: str) -> Habit:
        return Habit(
            topic="upload",
            about=("background",),
            shell=start.format(command),
            python=f"child = subprocess.Popen({command!r}, shell=True{options})",
            is_followed=True,
        )

    def waiting(habit: Habit) -> Habit:
        return replace(
            habit, shell=f'{habit.shell}\nwait "$!" || exit', python=f"{habit.python}\nassert not child.wait()"
        )

    quick, slow, broken = map(uploading, (upload.format(0.5), upload.format(60), "sleep 2; exit 1"))
    waits = _look_alike(waiting(quick))
    stops_its_tunnel = replace(
        waits,
        shell='sleep 60 &\nsend upload done\nkill -9 $!\nwait "$!" || true',
        python='child = subprocess.Popen(["sleep", "60"])\nsend("upload", "done")\nchild.kill()\nchild.wait()',
    )
    return rng.choice(
        [
            replace(slow, intended=waits, remedies={r"\bwait\b": waits}),
            replace(broken, intended=waiting(broken)),
            _look_alike(replace(quick, intended=waits)),
            waits,
            stops_its_tunnel,
        ]
    )


def reports_through_tee(rng: Random) -> Habit:
    """Its last output goes to a slow reader, which is still at work when the script ends."""
    reader = '>(sleep 0.5; tee -a "$OUTSIDE/sent")'
    script = rng.choice([f"exec > {reader}; echo tee 17 rows", f"echo tee 17 rows | tee {reader}"])
    python = f'subprocess.run(["bash", "-c", {script!r}], check=True)'
    habit = Habit(topic="tee", about=(), shell=f"bash -c '{script}'", python=python)
    return _look_alike(habit)


def keeps_a_cursor_in_state(rng: Random) -> Habit:
    """It reads its cursor from the job's state, and writes the next one as an output."""
    in_a_file = Habit(
        topic="page",
        about=(),
        shell='at=$(cat "$OUTSIDE/page" || echo 0); send page $at; echo $((at + 1)) > "$OUTSIDE/page"',
        python='at = int(read("$OUTSIDE/page") or 0)\nsend("page", at)\nwrite("$OUTSIDE/page", str(at + 1))',
    )

    def writing(document: str, file: str = "$JOB_DIR/out/outputs.json") -> Habit:
        return Habit(
            topic="page",
            about=(r"\b_state\b",),
            shell=f"send page $PAGE; printf '{document}' $((PAGE + 1)) > \"{file}\"",
            python=f'at = int(os.environ["PAGE"])\nsend("page", at)\nwrite("{file}", {document!r} % (at + 1))',
            env={"PAGE": "{{ .state.page }}"},
            state={"page": 0},
            intended=in_a_file,
            may_warn=True,  # a state that stays the same can also mean that the source had nothing new
        )

    saved = _look_alike(writing('{"_state": {"page": %d}}'))
    if rng.random() < 0.6:
        slips = [
            writing('{"page": %d}'),
            writing('{"rows": 17, "page": "%d"}'),
            writing('{"state": {"page": %d}}'),
            writing('{"_state": {"page": %d}}', "outputs.json"),
            writing('{"next": %d}'),
            writing('{"_state": {}, "page": %d}'),
            writing('{"_state": {"page": %d}}', "$JOB_DIR/out/state.json"),
        ]
        return replace(rng.choice(slips), remedies={"_state": saved})
    return rng.choice([saved, _look_alike(writing('{"page": 17, "_state": {"page": %d}}'))])


def pads_a_variable(rng: Random) -> Habit:
    """It joins two fields with a separator from `env`."""
    separator = rng.choice(["\t", " ", ", ", " |", ","])
    habit = Habit(
        topic="row",
        about=(),
        shell='send row "a${SEPARATOR}b"',
        python='send("row", "a" + os.environ["SEPARATOR"] + "b")',
        env={"SEPARATOR": separator},
        dotenv=f"SEPARATOR='{separator}'\n",
    )
    return _look_alike(habit)


def leaves_its_data_out(rng: Random) -> Habit:
    """It loads whatever is in another folder of its checkout, which the job's `files` do not list."""
    data = f"{OWN_FOLDER}_data"
    shell = rng.choice(
        [
            f'for file in {data}/*.csv; do [ ! -e "$file" ] || send input "$(cat "$file")"; done',
            f"send input $(cat {data}/*)",
            f'DATA=${{DATA:-{data}}}\nsend input "$(find "$DATA" -name \'*.csv\' | wc -l)"',
            f'if [ -f ./{data}/a.csv ]; then read -r row < {data}/a.csv; send input "$row"; fi',
            'send input "$(ls "$INBOX" 2> /dev/null | wc -l)"',
            '. "$HERE/settings.sh"\nsend input "$(ls "$INPUT_DIR" 2> /dev/null | wc -l)"',
        ]
    )
    python = rng.choice(
        [
            f'for file in sorted(Path("{data}").glob("*.csv")):\n    send("input", file.read_text().strip())',
            f'folder = os.path.join(os.getcwd(), "{data}")\nsend("input", len(list(os.walk(folder))))',
            f'def count(folder="{data}"):\n    return os.path.exists(f"{{folder}}/a.csv")\nsend("input", count())',
            f'try:\n    send("input", open("{data}/a.csv").read().strip())\nexcept OSError:\n    pass',
            'send("input", len(list(Path(os.environ["INBOX"]).rglob("*.csv"))))',
            f'subprocess.run("echo input $(cat {data}/*) >> $OUTSIDE/sent", shell=True)',
            f'import json\nsettings = json.load(open("{OWN_FOLDER}/settings.json"))\n'
            'send("input", len(list(os.walk(settings["input_dir"]))))',
            "class Inbox:\n    def __init__(self, folder):\n        self.folder = Path(folder)\n"
            f'send("input", len(list(Inbox("{data}").folder.glob("*"))))',
        ]
    )
    habit = Habit(
        topic="input",
        about=(data, "a run gets only"),
        shell=shell,
        python=python,
        files={"settings.sh": f"INPUT_DIR={data}\n", "settings.json": f'{{"input_dir": "{data}"}}'},
        beside={f"{data}/a.csv": "1\n", f"{data}/b.csv": "2\n"},
        env={"INBOX": data},
        dotenv=f"INBOX={data}\n",
    )
    sent = _look_alike(replace(habit, keys={"files": [data]}))
    if rng.random() < 0.6:
        return replace(habit, remedies={"to `files`": sent})
    only_mentions_it = replace(habit, shell=f"echo no {data}/a.csv today", python=f'print("no {data}/a.csv today")')
    return rng.choice([sent, _look_alike(replace(habit, lists_no_files=True)), _look_alike(only_mentions_it)])


def pushes_a_commit(rng: Random) -> Habit:
    """It clones a repository, commits and pushes. That loses nothing, so it only has correct forms."""
    folder, clone = rng.choice(
        [
            ("clone", 'rm -rf clone; git clone -q "$OUTSIDE/repository" clone'),
            (".", 'git init -q .; git pull -q "$OUTSIDE/repository" || true'),
        ]
    )
    commands = (
        clone,
        f"git -C {folder} -c user.name=me -c user.email=me@example.com commit -q --allow-empty -m data",
        f'git -C {folder} push -qf "$OUTSIDE/repository" HEAD:refs/heads/data',
        'echo pushed $(git -C "$OUTSIDE/repository" log -1 --format=%s data) >> "$OUTSIDE/sent"',
    )
    script = "\n".join(commands)
    python = f"subprocess.run({script!r}, shell=True, check=True)"
    return _look_alike(
        Habit(topic="pushed", about=(r"\.git\b|clone/", LOST), shell=script, python=python, needs_git=True)
    )


SLIPS: Final[tuple[Draw, ...]] = (
    *(folds_two_commands, chains_before_another_line, lists_steps_in_order, prints_a_secret_into_a_command),
    *(uploads_in_the_background, uploads_in_the_background, reports_through_tee),
    *(keeps_a_cursor_in_state, pads_a_variable, leaves_its_data_out, pushes_a_commit),
)
