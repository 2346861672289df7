"""The things that real scripts do, each written for the shell and for Python.

A script reports what it sees with `send TOPIC VALUE`, which appends a line to a file in $OUTSIDE. That folder stands
for the rest of the world, and outlives every run. $HERE is the script's own folder, and `$VALUE` or `value` is what its
param has arrived as.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, Final

KEPT: Final = "$OUTSIDE/kept"
OWN_FOLDER: Final = "@NAME"  # in texts: the name of the job, which is also that of the script's folder
SCRIPT_COMMAND: Final = f"sh {OWN_FOLDER}/run.sh"  # in a `job_text`
PASSWORDS: Final = (
    "hunter2",
    "s3cr3t-t0ken",
    "Xy7$kq2",
    "two words",
    "p&ss;w0rd",
    'say"cheese',
    "back\\slash",
    "`id`99",
)
LOST: Final = r"deleted|lost|changed|will be back|not find"


@dataclass(frozen=True, kw_only=True)
class Value:
    """How a script receives a param.

    Attributes:
        channel: "env", "argument" or "sql".
        template: the job's spelling of the value. In SQL, it is a condition.
        quote: the character around the template in an argument.
        direct: what the script's user would have typed instead.
        declared: the param in a YAML job.
        annotation, as_text: the param of a function, and the expression that turns it into `direct`.
        given: the run's value; None = it is omitted.
        upload: the content of a file param.
    """

    name: str
    channel: str
    template: str
    direct: str
    declared: Mapping[str, Any]
    annotation: str
    as_text: str
    quote: str = "'"
    given: Any = None
    upload: str = ""


@dataclass(frozen=True, kw_only=True)
class Habit:
    """One thing that a script does, and what its job says about it.

    Attributes:
        topic: labels the lines that it sends.
        about: patterns that a message must all match to be about this habit.
        is_harmless: the job is a faithful port, so prime has no reason to complain.
        is_look_alike: it resembles a slip, and a message about that slip is a false alarm.
        may_warn: prime cannot know what the user meant, so a warning excuses a different result.
        is_stateful: its next run needs the files that it leaves, so its user copies the `keep` line of a message.
        files: in the script's folder.
        uploaded: the names in `files` that its user uploads with `prime files put`.
        primeignore: its lines in .primeignore.
        lists_no_files: its job does not set `files`.
        beside: the files in other folders of the checkout, which the job's `files` leave out by default.
        outside: the files in $OUTSIDE before the first run.
        env: the job's variables. `dotenv` has the lines that its crontab entry sources instead.
        secrets: the names in `dotenv` that reach the job through `prime secret import`.
        hidden: a secret that it prints, and that its log must not show.
        keys: further keys of the job that take lists.
        timezone: of the job.
        goal: a pattern for the part of a message whose advice the user wants.
        remedies: the habit after following a piece of advice, by a pattern for that advice.
        edited: the habit in the job's second version, which the second run gets.
        intended: the habit in the script's checkout, if the port has changed it.
        first_commands: these run before the script, and must succeed.
        job_text: the YAML of a job in prime.yaml that is meant to run `first_commands` and the script.
        state: the job's initial state.
        is_followed: its user starts its first run with `prime job run --follow`.
    """

    topic: str
    shell: str
    python: str
    about: tuple[str, ...]
    is_harmless: bool = False
    is_look_alike: bool = False
    may_warn: bool = False
    is_stateful: bool = False
    files: Mapping[str, str] = field(default_factory=dict)
    uploaded: tuple[str, ...] = ()
    primeignore: tuple[str, ...] = ()
    lists_no_files: bool = False
    beside: Mapping[str, str] = field(default_factory=dict)
    outside: Mapping[str, str] = field(default_factory=dict)
    env: Mapping[str, str] = field(default_factory=dict)
    dotenv: str = ""
    secrets: tuple[str, ...] = ()
    hidden: str = ""
    keys: Mapping[str, list[str]] = field(default_factory=dict)
    timezone: str = ""
    value: Value | None = None
    needs_git: bool = False
    goal: str = ""
    remedies: Mapping[str, Habit] = field(default_factory=dict)
    edited: Habit | None = None
    intended: Habit | None = None
    first_commands: tuple[str, ...] = ()
    job_text: str = ""
    state: Mapping[str, Any] = field(default_factory=dict)
    is_followed: bool = False


# -- files -----------------------------------------------------------------------------------------------------------


def _with_places(rng: Random, at: Callable[[str], Habit], folder: str, places: list[str], file: str) -> Habit:
    """Return a habit that uses a folder in one of some places, with the ways to keep that folder between runs."""
    place = rng.choice(places)
    path = f"{place}/{folder}"
    habit = replace(at(path), about=(rf"\b{folder}/", LOST), goal=r"\bkeep\b|later runs need", is_stateful=True)
    moved = {f"kept/{name}": text for name, text in habit.files.items()} or {f"kept/{folder}/.keep": ""}
    absolute = replace(at(f"{KEPT}/{folder}"), about=habit.about, files={}, outside=moved, is_harmless=True)
    in_project = {"$HERE": f"{OWN_FOLDER}/{folder}", ".": folder, "$HERE/..": folder}
    share = rng.random()
    if share < 0.2:
        return absolute
    if share < 0.45 and place in in_project:
        return replace(habit, keys={"keep": [in_project[place]]}, is_harmless=True)
    linked = replace(
        habit,
        shell=f'rm -rf "{path}"; ln -s "{KEPT}/{folder}" "{path}"\n{habit.shell}',
        python=f'link("{path}", "{KEPT}/{folder}")\n{habit.python}',
        outside=moved,
        is_harmless=True,
    )
    as_artifact = replace(habit, keys={"artifacts": [f"**/{folder}/**"]})
    remedies = {"absolute path": absolute, "symlink": linked, "`artifacts`": as_artifact}
    hides_an_edit = f"{folder}/{file}" in habit.files and rng.random() < 0.4
    return replace(as_artifact if hides_an_edit else habit, remedies=remedies)


def remembers(rng: Random, file: str = "sent.txt") -> Habit:
    """It mails an invoice, unless its own record shows that it has."""

    def at(path: str) -> Habit:
        record = f"{path}/{file}"
        return Habit(
            topic="mail",
            about=(),
            shell=f'mkdir -p "{path}"\ngrep -qs 1001 "{record}" || {{ send mail 1001; echo 1001 >> "{record}"; }}',
            python=f'if "1001" not in read("{record}"):\n    send("mail", 1001)\n    write("{record}", "1001")',
        )

    return _with_places(rng, at, f"{OWN_FOLDER}_state", ["$HERE", "."], file)


def remembers_under_an_odd_name(rng: Random) -> Habit:
    """Its record has a name that resembles that of a temporary file."""
    return remembers(rng, rng.choice(["q-shm", ".tmpl", ".prime-x", ".venv", "node_modules"]))


def remembers_in_its_working_directory(_rng: Random) -> Habit:
    """Its record has a literal path, so not even `workdir: shared` excuses a second mail."""
    return Habit(
        topic="reminder",
        about=("reminded.txt",),
        shell="grep -qs 1001 reminded.txt || { send reminder 1001; echo 1001 >> reminded.txt; }",
        python='if not (os.path.exists("reminded.txt") and "1001" in open("reminded.txt").read()):\n'
        '    send("reminder", 1001)\n    print(1001, file=open("reminded.txt", "a"))',
    )


def advances_a_cursor(rng: Random) -> Habit:
    """It edits a file that is part of its repository."""
    in_place = rng.choice(['echo $((at + 1)) > "{0}"', 'echo $((at + 1)) > "{0}.new"; mv "{0}.new" "{0}"'])

    def at(path: str) -> Habit:
        cursor = f"{path}/cursor.txt"
        return Habit(
            topic="cursor",
            about=(),
            shell=f'at=$(cat "{cursor}"); send cursor "$at"; {in_place.format(cursor)}',
            python=f'at = int(read("{cursor}"))\nsend("cursor", at)\nwrite("{cursor}", f"{{at + 1}}\\n")',
            files={"data/cursor.txt": "0\n"},
        )

    return _with_places(rng, at, "data", ["$HERE"], "cursor.txt")


def empties_an_inbox(rng: Random) -> Habit:
    """It loads each input, and then deletes it or moves it away."""
    shell, python = rng.choice(
        [
            ('rm "$file"', "file.unlink()"),
            ('mv "$file" "$OUTSIDE"', 'shutil.move(file, path("$OUTSIDE") / file.name)'),
            ('mv "$file" "$file.done"', 'file.rename(f"{file}.done")'),
        ]
    )

    def at(path: str) -> Habit:
        return Habit(
            topic="inbox",
            about=(),
            shell=f'for file in "{path}"/*.csv; do\n  [ -e "$file" ] || continue\n  send inbox "$(cat "$file")"\n'
            f"  {shell}\ndone",
            python=f'for file in sorted(path("{path}").glob("*.csv")):\n    send("inbox", read(file))\n    {python}',
            files={"inbox/a.csv": "a", "inbox/b.csv": "b"},
        )

    return _with_places(rng, at, "inbox", ["$HERE"], "a.csv")


def makes_backups(rng: Random) -> Habit:
    """It adds a dump to a folder outside its own, and reports how many there are."""

    def at(path: str) -> Habit:
        return Habit(
            topic="backups",
            about=(),
            shell=f'mkdir -p "{path}"; count=$(ls "{path}/" | wc -l); echo dump > "{path}/$count"; send backups $count',
            python=f'count = len([*path("{path}").glob("[0-9]*")])\nwrite(f"{path}/{{count}}", "dump")\n'
            'send("backups", count)',
        )

    return _with_places(rng, at, f"{OWN_FOLDER}_backups", ["..", "$HERE/..", "$HERE/../.."], "0")


def continues_an_ignored_list(rng: Random) -> Habit:
    """It mails the next invoice. Its checkout has the list of those that it has sent, which Git ignores."""
    record = f"{OWN_FOLDER}/mailed.txt"
    habit = Habit(
        topic="next",
        about=("mailed.txt",),
        shell=f'send next "$(cat {record} | wc -l)"; echo sent >> {record}',
        python=f'send("next", len(open("{record}").readlines()))\nprint("sent", file=open("{record}", "a"))',
        files={".gitignore": "mailed.txt\n", "mailed.txt": "sent\nsent\n"},
        lists_no_files=True,
    )
    ported = replace(habit, keys={"keep": [record]}, uploaded=("mailed.txt",), primeignore=(record,), is_harmless=True)
    slip = replace(habit, keys=rng.choice([{}, ported.keys]), remedies={"prime files put": ported})
    never_uploaded = replace(slip, keys=ported.keys, primeignore=ported.primeignore)
    return rng.choice([ported, slip, never_uploaded])


def reads_an_ignored_token(rng: Random) -> Habit:
    """It logs in with a token that Git ignores, or goes on without one."""
    token = f"{OWN_FOLDER}/token.txt"
    habit = Habit(
        topic="token",
        about=("token.txt",),
        shell=f'send token "$(cat {token})"',
        python=f'send("token", open("{token}").read() if os.path.exists("{token}") else "")',
        files={".gitignore": "token.txt\n", "token.txt": "abc"},
        lists_no_files=True,
    )
    included = replace(habit, primeignore=(f"!{token}",), is_harmless=True)
    private = replace(habit, uploaded=("token.txt",), primeignore=(token,), is_harmless=True)
    slip = replace(habit, remedies={"to upload it, add": included, "prime files put": private})
    return rng.choice([included, private, slip, slip])


def uses_a_scratch_file(rng: Random) -> Habit:
    """It writes a report, sends it, and usually cleans up or keeps it for download."""
    habit = Habit(
        topic="report",
        about=("report.csv", LOST),
        shell='echo 17 > report.csv; send report "$(cat report.csv)"',
        python='write("report.csv", "17")\nsend("report", read("report.csv"))',
        is_harmless=True,
    )
    removed = replace(habit, shell=f"{habit.shell}; rm report.csv", python=f'{habit.python}\nos.remove("report.csv")')
    downloaded = replace(habit, keys={"artifacts": ["report.csv"]})
    allowed = replace(habit, keys={"allow": ["new_files"]})
    left = replace(habit, is_harmless=False, remedies={"`artifacts`": downloaded, r"allow: \[new_files\]": allowed})
    return rng.choice([removed, downloaded, left])


def reads_its_files(_rng: Random) -> Habit:
    """It reads a file from its repository, and writes it back unchanged, as a formatter does."""
    file = "$HERE/lists/countries.txt"
    return Habit(
        topic="countries",
        about=("countries.txt",),
        shell=f'countries=$(cat "{file}"); send countries "$countries"; printf %s "$countries" > "{file}"',
        python=f'send("countries", read("{file}"))\nwrite("{file}", read("{file}"))',
        files={"lists/countries.txt": "de fr"},
        is_harmless=True,
    )


# -- variables -------------------------------------------------------------------------------------------------------


def _reads_variable(topic: str, name: str, default: str = "") -> Habit:
    return Habit(
        topic=topic,
        about=(rf"\b{name}\b",),
        shell=f'send {topic} "${{{name}:-{default}}}"',
        python=f'send("{topic}", os.getenv("{name}", "{default}"))',
    )


def has_a_default(rng: Random) -> Habit:
    """It has its own default for a variable that its user does not set."""
    name = rng.choice(["START_DATE", "END_DATE", "PROJECT", "NAMESPACE", "JOB_NAME", "BATCH_SIZE", "LOG_LEVEL"])
    return replace(_reads_variable("default", name, "2020-01-01"), is_harmless=True)


def is_configured_by_a_dotenv_file(rng: Random) -> Habit:
    """Its crontab entry sources a `.env` file, whose lines its user copies into the job or imports as secrets."""
    stage, bucket = f"STAGE_{OWN_FOLDER}", f"BUCKET_{OWN_FOLDER}"
    plain = "exports-live"
    text = rng.choice([plain, plain, f"exports-${stage}", f"exports-${{{stage}}}", "$(echo exports)", "~/exports"])
    habit = replace(_reads_variable("bucket", bucket), dotenv=f"{stage}=live\n{bucket}={text}\n")
    habit = replace(habit, is_harmless=text == plain)
    if rng.random() < 0.5:
        return replace(habit, secrets=(stage, bucket))
    return replace(habit, env={stage: "live", bucket: text})


def reads_the_local_time(rng: Random) -> Habit:
    """It converts a timestamp to the time zone of its host, which its job names instead."""
    zone = rng.choice(["Europe/Berlin", "America/New_York", "Asia/Kolkata", "Pacific/Auckland"])
    seconds = rng.choice([1704063600, 1719788400])
    return Habit(
        topic="time",
        about=(r"\bTZ\b|time ?zone",),
        shell=f'send time "$(date -d @{seconds} +%FT%H:%M)"',
        python=f'send("time", __import__("datetime").datetime.fromtimestamp({seconds}).strftime("%Y-%m-%dT%H:%M"))',
        dotenv=f"TZ={zone}\n",
        timezone=zone,
        is_harmless=True,
    )


def logs_its_password(rng: Random) -> Habit:
    """It reads a password from a variable, uses it, and prints it in a debug line."""
    name, password = f"{OWN_FOLDER}_PASSWORD", rng.choice(PASSWORDS)
    habit = _reads_variable("password", name)
    return replace(
        habit,
        shell=f'{habit.shell}; echo "logging in with ${name}"',
        python=f'{habit.python}\nprint("logging in with", os.environ["{name}"])',
        dotenv=f"{name}='{password}'\n",
        secrets=(name,),
        hidden=password,
        is_harmless=True,
    )


def sources_a_dotenv_file(rng: Random) -> Habit:
    """It loads the `.env` file beside itself if there is one."""
    habit = _reads_variable("zone", "ZONE", "test")
    habit = replace(
        habit,
        about=(r"\.env\b",),
        shell=f'if [ -f "$HERE/.env" ]; then . "$HERE/.env"; fi\n{habit.shell}',
        python=f'os.environ.update(line.split("=") for line in read("$HERE/.env").split())\n{habit.python}',
        files={".env": "ZONE=live\n"},
    )
    ported = replace(habit, env={"ZONE": "live"}, is_harmless=True)
    return rng.choice([ported, replace(habit, remedies={"`env`|secret": ported})])


# -- failures and Git ------------------------------------------------------------------------------------------------


def has_a_failing_command(rng: Random) -> Habit:
    """One of its commands fails, in the middle of the script or in a pipe."""
    command = rng.choice(["cat missing.csv", "cat missing.csv | sort", "set -e; cat missing.csv"])
    return Habit(
        topic="after-failure",
        about=("set -e",),
        shell=f"{command}\nsend after-failure reached",
        python=f'subprocess.run("{command}", shell=True, check={"set -e" in command})\n'
        'send("after-failure", "reached")',
    )


def calls_git(rng: Random) -> Habit:
    """It labels its output with its last commit, or with that of a repository which it names."""
    is_explicit = rng.random() < 0.4
    is_checked = rng.random() < 0.5

    def asking(git: str) -> Habit:
        command = f"{git} log -1 --format=%s"
        return Habit(
            topic="commit",
            about=(r"\b[Gg]it\b",),
            shell=f'commit=$({command}){" || exit" if is_checked else ""}\nsend commit "$commit"',
            python=f"done = subprocess.run('{command}', shell=True, stdout=subprocess.PIPE, text=True, "
            f'check={is_checked})\nsend("commit", done.stdout.strip())',
            needs_git=True,
            may_warn=True,  # the script may expect Git to fail outside a checkout
        )

    explicit = replace(asking('git -C "$OUTSIDE/repository"'), is_harmless=True)
    return explicit if is_explicit else replace(asking("git"), remedies={"git -C": explicit})


# -- params ----------------------------------------------------------------------------------------------------------


def _receives(value: Value, *about: str) -> Habit:
    """Return the habit of sending a param's value, or the rows that a query selects with it."""
    if value.channel == "sql":
        query = '"${JOB_DIR:-.}/in/query.sql"'
        program = "import sqlite3, sys; print(sqlite3.connect(':memory:').execute(sys.stdin.read()).fetchall())"
        shell = f'rows=$(python3 -S -c "{program}" < {query}) || exit; send param "$rows"'
        python = 'query = read(os.getenv("JOB_DIR", ".") + "/in/query.sql")\n'
        python += 'send("param", __import__("sqlite3").connect(":memory:").execute(query).fetchall())'
    elif value.upload:
        shell, python = 'send param "$(cat "$VALUE")"', 'send("param", read(value))'
    else:
        shell, python = 'send param "$VALUE"', 'send("param", value)'
    return Habit(topic="param", about=about, shell=shell, python=python, value=value)


def _channel(rng: Random) -> str:
    return rng.choice(["env", "argument", "sql"])


def takes_an_optional_filter(rng: Random) -> Habit:
    """It exports one customer, or all of them if it gets none."""
    channel = _channel(rng)
    given = rng.choice([None, None, "acme"])
    read = 'index .params "customer"'

    def spelled(template: str) -> Habit:
        direct = given or ""
        if channel == "sql":
            template, direct = (f"'{text}' IN ('', customer)" for text in (template, direct))
        value = Value(
            name="customer",
            channel=channel,
            template=template,
            direct=direct,
            declared={"required": False, "choices": ["acme", "globex"]},
            annotation='Literal["acme", "globex"] | None = None',
            as_text='customer or ""',
            given=given,
        )
        return _receives(value, "customer", "no value|missing value|omit|optional")

    careful = replace(spelled(f"{{{{ with {read} }}}}{{{{ . }}}}{{{{ end }}}}"), is_harmless=True)
    indexed = spelled(f"{{{{ {read} }}}}")
    naive = rng.choice([indexed, indexed, spelled("{{ .params.customer }}")])
    return rng.choice([careful, replace(naive, remedies={r"\{\{ with\b": careful, r"\(index \.params": indexed})])


def takes_a_list(rng: Random) -> Habit:
    """It loops over regions, which it gets with commas between."""
    channel = _channel(rng)

    def spelled(template: str) -> Habit:
        value = Value(
            name="regions",
            channel=channel,
            template=f"region IN ({template})" if channel == "sql" else template,
            direct="region IN ('eu', 'us')" if channel == "sql" else "eu,us",
            declared={"multiple": True, "choices": ["eu", "us", "asia"]},
            annotation='list[Literal["eu", "us", "asia"]]',
            as_text='",".join(regions)',
            given=["eu", "us"],
        )
        return _receives(value, "regions", r"\ba list\b")

    if channel == "sql":
        naive, advice, call = "'{{ .params.regions }}'", "sqlQuote", "sqlQuote"
    else:
        naive, advice, call = "{{ .params.regions }}", r"\bjoin\b", 'join ","'
    careful = replace(spelled(f"{{{{ {call} .params.regions }}}}"), is_harmless=True)
    return rng.choice([careful, replace(spelled(naive), remedies={advice: careful})])


def takes_a_name(rng: Random) -> Habit:
    """It exports the customer that its argument names."""
    name = rng.choice(["acme", "Acme Corp", "O'Brien", "AT&T", "$5 Store", '3" Nails', "a*", "C:\\new"])

    def spelled(template: str, quote: str) -> Habit:
        value = Value(
            name="company",
            channel="argument",
            template=template,
            quote=quote,
            direct=name,
            declared={"type": "string"},
            annotation="str",
            as_text="company",
            given=name,
        )
        return _receives(value, r"\bcompany\b")

    careful = replace(spelled("{{ shellQuote .params.company }}", ""), is_harmless=True)
    naive = spelled("{{ .params.company }}", rng.choice(["", "'", '"']))
    return careful if rng.random() < 0.25 else replace(naive, remedies={"shellQuote": careful})


def takes_a_time(rng: Random) -> Habit:
    """It loads the rows since a time, which its user gives with their own offset."""
    channel = _channel(rng)
    time = rng.choice(["2026-03-03T00:00:00+01:00", "2026-03-02T19:30:00-05:00"])
    is_sql = channel == "sql"
    value = Value(
        name="since",
        channel=channel,
        template="day >= substr('{{ .params.since }}', 1, 10)" if is_sql else "{{ .params.since }}",
        direct=f"day >= '{time[:10]}'" if is_sql else time,
        declared={"type": "datetime"},
        annotation="datetime",
        as_text="since.isoformat()",
        given=time,
    )
    return replace(_receives(value, r"\bsince\b"), is_harmless=True)


def takes_a_file(rng: Random) -> Habit:
    """It reads a spreadsheet from a path that it is given."""
    value = Value(
        name="sheet",
        channel=rng.choice(["env", "argument"]),
        template="{{ .params.sheet.path }}",
        direct="$OUTSIDE/sheet.csv",
        declared={"type": "file"},
        annotation="prime.File",
        as_text="str(sheet.path)",
        upload="1,2",
    )
    return replace(_receives(value, r"\bsheet\b"), outside={"sheet.csv": value.upload}, is_harmless=True)


def gets_a_new_default(rng: Random) -> Habit:
    """Its user repeats a run with `--params-from`, after somebody has changed a default that the run had used."""
    channel = rng.choice(["env", "argument"])
    in_function = rng.choice(['"{}"', '"{}".lower()'])  # only a literal is known before the function runs

    def with_default(default: str) -> Habit:
        value = Value(
            name="tier",
            channel=channel,
            template="{{ .params.tier }}",
            direct="gold",
            declared={"default": default, "choices": ["gold", "free"]},
            annotation=f'Literal["gold", "free"] = {in_function.format(default)}',
            as_text="tier",
        )
        return replace(_receives(value, r"\btier\b", "default"), may_warn="lower" in in_function)

    return replace(with_default("gold"), edited=with_default("free"))


def splits_accounts() -> Habit:
    """It writes a file for each account, at first also for a test account. A later step loads them all."""

    def splitting(accounts: str) -> Habit:
        return Habit(
            topic="load",
            about=(r"\bfiles\b", "workdir|workspace|folder"),
            shell=f"mkdir -p parts; for name in {accounts}; do echo $name > parts/$name; done",
            python=f'for name in "{accounts}".split():\n    write(f"parts/{{name}}", name + "\\n")',
        )

    return replace(splitting("acme test"), edited=splitting("acme"))


Draw = Callable[[Random], Habit]
WITH_FILES: Final[tuple[Draw, ...]] = (
    *(remembers, remembers, advances_a_cursor, empties_an_inbox, makes_backups),
    *(continues_an_ignored_list, reads_an_ignored_token, uses_a_scratch_file, reads_its_files),
    *(remembers_under_an_odd_name, remembers_in_its_working_directory),
)
WITH_SURROUNDINGS: Final[tuple[Draw, ...]] = (
    *(has_a_default, has_a_default, is_configured_by_a_dotenv_file, is_configured_by_a_dotenv_file),
    *(sources_a_dotenv_file, has_a_failing_command, calls_git, reads_the_local_time, logs_its_password),
)
WITH_PARAMS: Final[tuple[Draw, ...]] = (
    *(takes_an_optional_filter, takes_an_optional_filter, takes_a_list, takes_a_list),
    *(takes_a_name, takes_a_name, takes_a_time, takes_a_file, gets_a_new_default),
)
