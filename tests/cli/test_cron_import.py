"""`prime cron import` converts each line without changing its meaning, or leaves it in cron."""

from __future__ import annotations

import codecs
import email
import fcntl
import re
import shutil
import subprocess
from dataclasses import replace
from datetime import UTC, datetime

import pytest
import yaml

from agent.cli.commands.catalog import secrets_in
from agent.cli.cron import mail
from agent.cli.cron.crontab import read_crontab
from agent.cli.cron.errors import CannotImport
from agent.cli.cron.hidden_failures import fails_when_skipped, hidden_failures
from agent.cli.cron.host import Cron, Owner, find_cron
from agent.cli.cron.jobs import convert
from agent.cli.cron.locks import fails_when_locked, with_quiet_skip
from agent.cli.cron.names import job_name
from agent.cli.cron.schedules import split_entry
from agent.cli.cron.secrets import has_password
from agent.jobspec.template import render
from agent.project.folder import load_folder
from agent.project.job_search import find_job
from tests.cli.terminal import UNUSED_URL, prime

DEBIAN = Cron("Europe/Berlin", {"PATH": "/usr/bin:/bin", "SHELL": "/bin/sh"}, accounts=frozenset({"www-data"}))
CRONIE = Cron("UTC", DEBIAN.variables, is_cronie=True)
CRONTAB = """\
# Nightly export
30 2 * * * cd app && ./export.sh >> export.log 2>&1
@reboot ./serve.sh
REGION = eu west
*/5 * * * * ./poll.sh
"""


def converted(text, cron=DEBIAN, user="deploy"):
    return convert(read_crontab(text.encode()).entries, Owner(user, "/home/deploy"), cron)


@pytest.fixture
def run_import(tmp_path):
    """Imports a crontab on a host whose agent runs as deploy."""
    settings = tmp_path / "prime.toml"
    settings.write_text('labels = ["host=web1-3fa2", "user=deploy"]\nslots = 2\n')

    def run(crontab, *options, **environment):
        words = ["cron", "import", "--user", "deploy", "--home", tmp_path, *options]
        if crontab is not None:
            (tmp_path / "saved").write_bytes(crontab if isinstance(crontab, bytes) else crontab.encode())
            words.append("saved")
        return prime(*words, folder=tmp_path, env={"PRIME_CONFIG": str(settings), **environment})

    return run


def project_in(tmp_path, folder="crontab"):
    return yaml.safe_load((tmp_path / folder / "prime.yaml").read_text())


def test_an_import_writes_a_valid_private_project_and_both_crontabs(run_import, tmp_path):
    result = run_import(CRONTAB, "--notify", "slack://#ops")
    folder = tmp_path / "crontab"
    assert result.code == 0
    assert folder.stat().st_mode & 0o777 == 0o700
    assert (folder / "before.cron").read_text() == CRONTAB
    assert [entry.text for entry in read_crontab((folder / "after.cron").read_bytes()).entries] == [
        "@reboot ./serve.sh"
    ]
    assert "  # Nightly export\n  export:\n" in (folder / "prime.yaml").read_text()

    export, poll = project_in(tmp_path)["jobs"].values()
    assert export["run"] == f"#!/bin/sh\ncd {tmp_path} || exit\ncd app && ./export.sh >> export.log 2>&1\n"
    assert ("REGION" in export["env"], poll["env"]["REGION"]) == (False, "eu west")
    assert poll["metadata"]["scheduler"]["constraints"] == {"host": "web1-3fa2", "user": "deploy"}
    assert poll["notify"] == ["slack://#ops"]
    behavior = {"starts_disabled": True, "needs_ticks": "latest", "start_within": "2m", "on_agent_lost": "fail"}
    behavior["overlap"] = "allow"
    assert (poll["behavior"], export["behavior"]) == (behavior, behavior | {"start_within": "5m"})
    specs = [find_job(load_folder(folder), name)[1] for name in ("export", "poll")]
    assert [spec.behavior.start_within_s for spec in specs] == [300, 120]
    validation = prime("--host", UNUSED_URL, "job", "validate", folder=folder)
    assert (validation.code, validation.err) == (0, "")
    assert (
        result.out.index("secret set NOTIFY_SLACK") < result.out.index("job enable") < result.out.index("job disable")
    )


@pytest.mark.parametrize(
    "saved",
    [
        codecs.BOM_UTF8 + CRONTAB.encode(),
        CRONTAB.replace("\n", "\r\n").encode(),
        CRONTAB.removesuffix("\n").encode(),
        CRONTAB.replace("* ", "*\t ").replace("\n", "\n\n  ").encode(),
    ],
    ids=["bom", "crlf", "no-last-newline", "spacing"],
)
def test_a_crontab_gives_the_same_jobs_however_it_was_saved(run_import, tmp_path, saved):
    assert run_import(CRONTAB, "--out", "clean").code == run_import(saved).code == 0
    assert project_in(tmp_path) == project_in(tmp_path, "clean")
    assert (tmp_path / "crontab/before.cron").read_bytes() == saved
    assert (tmp_path / "crontab/after.cron").read_bytes().endswith(b"\n")


@pytest.mark.parametrize(
    ("crontab", "options", "code"),
    [
        ("", (), 1),
        ("@reboot ./serve.sh\n", (), 1),
        (CRONTAB, ("--user", "root"), 1),
        (CRONTAB + "#" * (1 << 20), (), 2),
        (CRONTAB + "\0", (), 2),
        (CRONTAB.encode("utf-16"), (), 2),
        (b"# caf\xe9\n" + CRONTAB.encode(), (), 2),
        (CRONTAB * 300, (), 2),
        (CRONTAB, ("--notify", "ops@example.com"), 2),
        (CRONTAB, ("--home", "deploy"), 2),
        (CRONTAB, ("--out", "saved/below"), 2),
        (CRONTAB, ("--out", "."), 2),
    ],
    ids=range(12),
)
def test_a_failed_import_writes_nothing(run_import, tmp_path, crontab, options, code):
    assert run_import(crontab, *options).code == code
    assert {path.name for path in tmp_path.iterdir()} == {"prime.toml", "saved"}


def test_the_installed_crontab_is_only_listed(run_import, tmp_path):
    program = tmp_path / "bin/crontab"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/calls\necho "@daily ./report.sh"\n')
    program.chmod(0o755)
    assert run_import(None, PATH=str(program.parent)).code == 0
    assert list(project_in(tmp_path)["jobs"]) == ["report"]
    assert (tmp_path / "calls").read_text() in ("-u deploy -l\n", "-l\n")


def test_without_an_agent_the_switch_is_not_offered(run_import):
    result = run_import(CRONTAB, PRIME_CONFIG="")
    assert (result.code, "prime install --user deploy" in result.out, "job enable" in result.out) == (0, True, False)


def test_a_second_import_gets_its_own_project(run_import, tmp_path):
    run_import(CRONTAB, "--out", "first")
    others = {
        "more-lines": (tmp_path / "first/after.cron").read_text() + "@daily ./export.sh\n",
        "without-the-moved-lines": "@daily ./export.sh\n",
        "line-removed": CRONTAB.replace("*/5", "# */5"),
        "variable-changed": CRONTAB.replace("eu west", "us"),
    }
    for folder, crontab in others.items():
        run_import(crontab, "--out", folder, "--again")
    names = {project_in(tmp_path, folder)["project"] for folder in ("first", *others)}
    assert len(names) == 5
    assert all(name.startswith("cron-web1-3fa2-deploy-") for name in names)


def test_a_line_that_was_moved_and_added_again_gets_its_own_project(run_import, tmp_path):
    run_import("@daily ./export.sh\n", "--out", "first")
    run_import((tmp_path / "first/after.cron").read_text() + "@daily ./export.sh\n", "--again")
    assert project_in(tmp_path)["project"] == project_in(tmp_path, "first")["project"] + "-2"


@pytest.mark.parametrize(
    ("keeps_comments", "lines", "repeated"),
    [
        (False, CRONTAB + "@daily ./new.sh\n", ["export", "poll"]),
        (False, "*/10 * * * * ./poll.sh\n", ["poll"]),
        (True, "*/5 * * * * ./poll.sh\n", ["poll"]),
        (True, "@daily ./poll.sh --all\n", []),
        (False, CRONTAB, []),  # the same project
    ],
    ids=["reinstalled", "rescheduled", "added-again", "other-command", "unchanged"],
)
def test_a_command_that_was_imported_before_needs_again(run_import, tmp_path, keeps_comments, lines, repeated):
    run_import(CRONTAB, "--out", "first")
    first = project_in(tmp_path, "first")["project"]
    if keeps_comments:
        lines = (tmp_path / "first/after.cron").read_text() + lines
        shutil.rmtree(tmp_path / "first")
    result = run_import(lines)
    if repeated:
        assert (result.code, (tmp_path / "crontab").exists()) == (2, False)
        result = run_import(lines, "--again")
    assert result.code == 0
    assert re.findall(r"job disable (\S+) -p (\S+)", result.err) == [(job, first) for job in repeated]


def test_text_stays_text(run_import, tmp_path):
    variables = "A='{{ .x }}: # y'\nB=$HOME/it's\nDSTART=010\nC=~/x\nNO=yes\n"
    command = (
        r"""printf '\%s|' "$A" "$B" "$DSTART" "$C" "$NO" "$DEND" "$PROJECT" '{{{.Names}}' 'a\\b\n' "$PWD" # x: y"""
    )
    assert run_import(f"{variables}@daily {command}\n").code == 0
    (job,) = project_in(tmp_path)["jobs"].values()
    environment = {"DEND": "prime's", **{name: render(value, {}) for name, value in job["env"].items()}}
    printed = subprocess.check_output(["/bin/sh", "-c", render(job["run"], {})], env=environment, text=True)
    expected = ["{{ .x }}: # y", "$HOME/it's", "010", "~/x", "yes", "", "", "{{{.Names}}", r"a\b\n", str(tmp_path), ""]
    assert printed.split("|") == expected
    assert prime("--host", UNUSED_URL, "job", "validate", folder=tmp_path / "crontab").code == 0


def test_passwords_in_variables_become_secrets(run_import, tmp_path):
    crontab = r"""# DB_PASSWORD=sesame0
DB_PASSWORD=se'sa\me1 #$x
URL=postgresql://etl:sesame2@db/shop
PRIME_TOKEN=sesame3\
PGPASSFILE=/etc/pgpass
@daily ./first.sh
DB_PASSWORD=sesame4
@daily ./second.sh
"""
    result = run_import(crontab)
    assert "sesame" not in (tmp_path / "crontab/prime.yaml").read_text() + result.out + result.err
    with (tmp_path / "crontab/secrets.env").open("rb") as file:
        assert secrets_in(file) == {
            "DB_PASSWORD": r"se'sa\me1 #$x",
            "URL": "postgresql://etl:sesame2@db/shop",
            "CRON_PRIME_TOKEN": "sesame3\\",
            "DB_PASSWORD_2": "sesame4",
        }
    first, second = project_in(tmp_path)["jobs"].values()
    assert (first["secrets"], first["env"]["PGPASSFILE"]) == (["DB_PASSWORD", "URL", "CRON_PRIME_TOKEN"], "/etc/pgpass")
    assert 'export DB_PASSWORD="$DB_PASSWORD_2"\n' in second["run"]


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("mysqldump -u etl -psesame shop", True),
        ("PGPASSWORD=sesame pg_dump shop", True),
        ("curl -u etl:sesame https://example.com", True),
        ("curl 'https://example.com/run?token=sesame'", True),
        ("sqlplus -s etl/sesame@warehouse @load.sql", True),
        ("expdp userid=etl/sesame schemas=shop", True),
        ("/opt/mssql-tools/bin/sqlcmd -S db -U etl -P sesame", True),
        ("redis-cli -a 'sesame' save", True),
        ("lftp -u etl,sesame files.example.com", True),
        ("smbclient //files/in -U etl%sesame", True),
        ("mongodump -u etl -p sesame", True),
        ("sshpass  -p sesame ssh files", True),
        ("curl 'https://example.com/?a=1&b=2' -su etl:sesame", True),
        ("openssl enc -aes256 -pass pass:sesame", True),
        ("sshpass -f pw.txt ssh -p 2222 files", False),
        ("sqlplus -s /@warehouse @sql/load.sql > logs/load.log", False),
        ("sqlplus etl/$DB_PASSWORD@warehouse", False),
        ('sqlcmd -U etl -P "$DB_PASSWORD"; cp -P a b', False),
        ("redis-cli -p 6380 save && rsync -a data/ backup/", False),
        ("lftp -u etl files.example.com -e 'mirror a,b'", False),
        ("mysql shop < load.sql; cp -pr a b", False),
        ("gpg --passphrase-file pw.txt -c dump", False),
        ('mysqldump -u etl -p"$DB_PASSWORD" shop', False),
        ('curl -H "Authorization: Bearer $TOKEN" https://example.com', False),
        ("mkdir -p out && ./keys.sh --key=/etc/key.pem", False),
    ],
)
def test_passwords_in_commands_are_noticed(command, expected):
    assert has_password(command) is expected
    escaped = command.replace("%", r"\%")
    assert bool(converted(f"@daily {escaped}").staying) is expected
    assert converted(f"@daily {escaped} # not a secret").staying == {}


def test_a_very_long_comment_is_searched_for_passwords():
    """A search that began again at each `curl` would take hours."""
    comment = "# " + "curl x " * 140_000
    assert (has_password(comment), has_password(f"{comment}-u etl:sesame")) == (False, True)


def test_a_key_that_is_added_to_a_job_cannot_discard_the_shared_settings(run_import, tmp_path):
    run_import("DB_PASSWORD=sesame\n" + CRONTAB)
    folder = tmp_path / "crontab"
    text = (folder / "prime.yaml").read_text()
    for key in ("behavior: {overlap: skip}", "env: {A: b}", "metadata: {pull: never}", "secrets: [OTHER]"):
        (folder / "prime.yaml").write_text(text.replace("  export:\n", f"  export:\n    {key}\n"))
        assert prime("--host", UNUSED_URL, "job", "validate", folder=folder).code != 0
    (folder / "prime.yaml").write_text(text.replace("{<<: *behavior}", "{<<: *behavior, overlap: skip}"))
    behavior = find_job(load_folder(folder), "export")[1].behavior
    assert (behavior.overlap, behavior.starts_disabled) == ("skip", True)


@pytest.mark.parametrize(
    ("command", "sendmail_code", "code", "mailed"),
    [
        ("echo refused >&2 | /bin/cat", 0, 0, "refused\n"),
        ("echo $PATH; exit 3 # a comment", 0, 3, "/nowhere\n"),
        ("exec /bin/false", 0, 1, None),
        ("echo report", 1, 75, "report\n"),
        ("-n echo fine", 0, 0, None),
        ("-n echo broken; exit 4", 0, 4, "broken\n"),
    ],
)
def test_any_output_is_mailed_and_logged_and_the_exit_code_stays(tmp_path, command, sendmail_code, code, mailed):
    crontab = f"MAILTO=ops@example.com, dba\nHOME={tmp_path}\nPATH=/nowhere\n@daily {command}"
    (job,) = converted(crontab, replace(CRONIE, has_sendmail=True)).jobs
    (tmp_path / "in").mkdir()
    stand_in = f"sendmail() {{ cat > {tmp_path}/mail; return {sendmail_code}; }}\n"  # never the host's own
    (tmp_path / "in" / mail.ASSET).write_text(stand_in + mail.SCRIPT)
    script = tmp_path / "script"
    script.write_text("\n".join(job.script))
    script.chmod(0o755)
    environment = {**job.settings.env, "JOB_DIR": str(tmp_path), "PRIME_JOB": job.name}
    done = subprocess.run([script], env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, (tmp_path / "mail").exists()) == (code, mailed is not None)
    if mailed is not None:
        message = email.message_from_string((tmp_path / "mail").read_text())
        assert (message["To"], message.get_payload(), done.stdout) == ("ops@example.com, dba", mailed, mailed)


def test_an_imported_job_mails_the_error_that_a_pipe_hides(run_import, tmp_path):
    (tmp_path / "sendmail").touch(0o755)
    run_import(f"MAILTO=ops@example.com\nPATH={tmp_path}:/usr/bin:/bin\n@daily ls missing | gzip > dump.gz\n")
    file = tmp_path / "crontab/prime.yaml"
    file.write_text(file.read_text().replace("&mail |\n", f"&mail |\n  sendmail() {{ cat > {tmp_path}/mail; }}\n"))
    (name,) = project_in(tmp_path)["jobs"]
    assert prime("job", "exec", name, folder=file.parent).code == 0
    message = email.message_from_string((tmp_path / "mail").read_text())
    assert (message["Subject"].endswith(name), "missing" in message.get_payload()) == (True, True)


def test_a_line_whose_mail_cannot_be_kept_stays_unless_a_channel_replaces_it():
    entries = read_crontab(b"PATH=/nowhere\nMAILTO=ops\n@daily ./a\nMAILTO=\n@daily ./b").entries
    owner = Owner("deploy", "/home/deploy")
    assert list(convert(entries, owner, DEBIAN).staying) == [3]
    assert [job.mails_output for job in convert(entries, owner, DEBIAN, has_channel=True).jobs] == [False, False]
    with_sendmail = replace(DEBIAN, has_sendmail=True)
    assert [job.mails_output for job in convert(entries, owner, with_sendmail).jobs] == [True, False]
    assert list(converted("MAILTO=$USER@example.com\n@daily ./a", with_sendmail).staying) == [2]


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("flock -n lock touch ran", 0),
        ("cd . && nice -n 5 /usr/bin/flock -xn lock -c 'touch ran' > log 2>&1 # flock it", 0),
        ("echo flock it; flock --nonblock lock touch ran", 0),
        ("flock -w 0 lock touch ran", 0),
        ("flock -n -E 9 lock touch ran", 9),
        ("flock -n lock true && touch ran", 1),
    ],
)
def test_a_held_lock_skips_the_work_and_fails_no_run_unless_reported(tmp_path, command, code):
    line = with_quiet_skip(command)
    with (tmp_path / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert subprocess.run(["sh", "-c", line], cwd=tmp_path, check=False).returncode == code
    assert (fails_when_locked(line), (tmp_path / "ran").exists()) == (code == 1, False)
    assert converted(f"@daily {command}").jobs[0].script[-1] == line


@pytest.mark.parametrize(
    ("crontab", "subject"),
    [
        ("@daily flock -n lock ./load.sh && ./send.sh", "flock"),
        ("@daily ./load.sh || true", "cannot see"),
        ("@daily ./dump.sh | psql", "pipefail"),
        ("@daily [ -f new.csv ] && ./load.sh", "if TEST"),
        ("@daily ./load.sh --name O'Brien", "cannot tell"),
        ("@daily case $REGION in eu) ./load.sh;; esac", "cannot tell"),
        ("PATH=$PATH:/opt/bin\n@daily ./load.sh", "PATH"),
        ("TZ=Pacific/Chatham\n@daily ./load.sh", "TZ"),
        ("@daily ./load.sh\n" * 3, "slots"),
        ("@daily ./load.sh\r\n", "Windows"),
        ("@daily ./load.sh > load.log", "redirections"),
    ],
)
def test_what_remains_different_is_reported(run_import, crontab, subject):
    assert subject not in run_import("@daily ./load.sh 2>&1", "--notify", "slack://#ops", "--out", "plain").err
    assert subject in run_import(crontab, "--notify", "slack://#ops").err


@pytest.mark.parametrize(
    "wrapper",
    [
        "nice -n 19 ionice -c3",
        "/usr/bin/env -u DEBUG TOKEN=sesame",
        "timeout -s KILL 1h",
        "flock -w 5 /tmp/load",
        "systemd-cat -t nightly",
        "taskset -c 0,1",
    ],
)
def test_a_warning_is_about_the_program_behind_a_wrapper(wrapper):
    for command in ("./load.sh | gzip", "./load.sh; echo done", "curl -s localhost", "curl -fs localhost"):
        assert list(hidden_failures(f"{wrapper} {command}")) == list(hidden_failures(command))


@pytest.mark.parametrize("out", ["crontab/crontab", "projects/second"])
def test_an_import_finds_an_earlier_one_that_is_not_next_to_it(run_import, out):
    run_import("@daily ./load.sh\n")
    assert "prime job disable load " in run_import("@daily ./load.sh\n@daily ./new.sh\n", "--out", out, "--again").err


def test_jobs_that_start_at_different_times_need_no_more_slots(run_import):
    assert "slots" not in run_import("".join(f"0 {hour} * * * ./load.sh\n" for hour in range(4, 9))).err


@pytest.mark.parametrize(
    ("command", "is_hidden"),
    [
        ("false || true", True),
        ("false; exit 0", True),
        ('false >> log 2>&1; echo "code $?" >> log 2>&1', True),
        ("false || echo failed", True),
        ("false 2>&1 | tee -a log", True),
        ("false | /bin/gzip > dump.gz && echo done", True),
        ("false; ls", True),
        ("timeout 9 sh -c 'false | cat'", True),
        ("flock -w 5 lock -c 'false; echo done'", True),
        ("(flock -n 9 || exit 1; false; echo done) 9> lock", True),
        ('echo "$(false)" > count', True),
        ("find . -exec false {} \\;", True),
        ("false && echo done", False),
        ("cd .; exec > log; false", False),
        ("false || (sleep 0; false)", False),
        ("false; if [ $? -ne 0 ]; then echo failed; exit 1; fi", False),
        ("bash -euo pipefail -c 'false | cat; echo done'", False),
        ("date; false", False),
        ("true; echo start && false", False),
        ("set -e; false; echo done", False),
        ("false || { echo failed; exit 1; }", False),
        ("set -o pipefail; false | gzip > dump.gz", False),
        ("echo '| tee' | false # || true", False),
    ],
)
def test_a_line_is_reported_if_the_shell_hides_its_failure(tmp_path, command, is_hidden):
    command = command.replace("false", "ls missing")
    code = subprocess.run(["bash", "-c", command], cwd=tmp_path, capture_output=True, check=False).returncode
    assert (any(hidden_failures(command)), code == 0) == (is_hidden, is_hidden)


@pytest.mark.parametrize(
    ("command", "fails"),
    [
        ('[ "$(date +%d)" -le 7 ] && ./load.sh', True),
        ("cd app && mount | grep -q data && ./load.sh", True),
        ("[[ -f a && -f b ]] && ./load.sh", True),
        ("if [ -f new.csv ]; then ./load.sh; fi", False),
        ("[ -f done ] || ./load.sh", False),
        ("(flock -n 9 || exit 0; ./load.sh) 9> lock", False),
        ("(flock -w 5 9 && ./load.sh) 9> lock", True),
        ("./dump.sh && test -s dump && ./upload.sh", False),
        ("test -s dump", False),
    ],
)
def test_a_test_that_skips_the_work_and_fails_the_run_is_reported(command, fails):
    assert (fails_when_skipped(command), any(hidden_failures(command))) == (fails, False)


@pytest.mark.parametrize(
    ("command", "is_hidden"),
    [
        ("cd app && curl -o new.csv https://example.com/new.csv && ./load.sh", True),
        ("/usr/bin/curl -s https://example.com/cron > /dev/null 2>&1", True),
        ("curl -sSf https://example.com/cron", False),
        ("curl --fail-with-body https://example.com/cron", False),
        ("./load.sh && curl https://example.com/ping", False),
    ],
)
def test_a_request_that_ignores_http_errors_is_reported(command, is_hidden):
    assert any(hidden_failures(command)) is is_hidden


@pytest.mark.parametrize(
    "crontab",
    [
        *(f"0 0 1 * * {sixth} ./load.sh" for sixth in ("*", "?", "1-5", "MON-FRI", "2030")),
        *(f"{schedule} ./load.sh" for schedule in ("0 5 */2 * 1", "0 5 1 * */2", "0 22-2 * * *", "0 0 * * fri-mon")),
        *(f"{schedule} ./load.sh" for schedule in ("0 0 30 2 *", "0 0 * * 1#2", "5/15 * * * *", "0 0 L * *")),
        *(f"{schedule} ./load.sh" for schedule in ("0~30 * * * *", "*/0 * * * *", "60 * * * *", "0 0 * *")),
        *(f"{schedule} ./load.sh" for schedule in ("@reboot", "@quarterly", "@DAILY", "0 0 * * monday")),
        *(f"@daily {command}" for command in ("date +%F", "echo '5%'", r"echo \\%", "./load.sh \\", "# nothing")),
        "SHELL=/bin/bash\n@daily ./dump.sh > >(gzip > dump.gz)",
        "@daily bash -c './dump.sh | tee >(gzip > dump.gz)'",
        "@daily -n ./load.sh",
        "@daily ./load.sh --separator \\ ",
        *(f"@daily {command}" for command in ("sudo ./a", "cd x; A=1 /bin/su -c a", "nice -n 5 sudo a", "reboot")),
        *(f"@daily {command}" for command in ("./a &", "./a & ./b", "./a &> log", "bash -c './a &'", "nohup ./a")),
        *(f"@daily {command}" for command in ("screen -dm ./a", "./a | mail ops", 'echo "$(sudo a)"', "./a\u00a0b")),
        *(f"@daily {command}" for command in ('[ "$(pgrep -cf a.py)" -gt 1 ] || ./a.py', "ps x | grep a.py || ./a.py")),
        *(f"@daily {command}" for command in ("killall python3; ./a", "./once; crontab -l | grep -v once | crontab -")),
        *(f"@daily {user} ./load.sh" for user in ("root", "deploy", "www-data")),
        *(f"{variable}\n@daily ./load.sh" for variable in ("SHELL=/bin/zsh", "RANDOM_DELAY=5", "HOME=app")),
        *(f"{variable}\n@daily ./load.sh" for variable in ("export A=1", 'A="1" # one', "SHELL=/bin/bash\nBASH_ENV=a")),
    ],
)
def test_a_line_that_would_change_its_meaning_stays(crontab):
    conversion = converted(crontab)
    assert conversion.jobs == []
    assert crontab.count("\n") + 1 in conversion.staying


@pytest.mark.parametrize(
    "crontab",
    [
        "@daily ./a && ./b >> log 2>&1 || ./c >&2",
        "@daily curl 'https://example.com/?a=1&b=2' \\& > /var/log/mail",
        "@daily ./manage.py mail # with sudo & nohup",
        '@daily echo "$(echo "it\'s")"',
        "0 1 * * * 2> log monitor --all",
        "@daily ssh web2 sudo ./a",
        "@daily bash -lc './a &> log'",
        "SHELL=/bin/bash\n@daily ./a &> log |& cat",
    ],
)
def test_a_line_that_only_looks_risky_becomes_a_job(crontab):
    assert converted(crontab).staying == {}


@pytest.mark.parametrize(
    ("schedule", "expression", "start_within"),
    [
        ("0 5 */1 * 1", "0 5 * * 1", 5),
        ("0 5 1,* * 1", "0 5 * * *", 5),
        ("0 5 1-31 * mon", "0 5 * * *", 5),
        ("0 5 */2 * 0-6", "0 5 */2 * *", 5),
        ("0 5 1,15 * mon-fri", "0 5 1,15 * mon-fri", 5),
        ("5-5,9 * * * 7-7", "5,9 * * * 7", 2),
        ("0,59 0,23 * * *", "0,59 0,23 * * *", 1),
        ("@hourly", "@hourly", 5),
    ],
)
def test_a_schedule_keeps_its_times(schedule, expression, start_within):
    (job,) = converted(f"{schedule} ./load.sh").jobs
    assert (job.schedule.expression, job.start_within_minutes) == (expression, start_within)


def test_a_time_in_the_changing_hour_differs_twice_a_year():
    def differences(line):
        year = datetime(2026, 1, 1, tzinfo=UTC), datetime(2027, 1, 1, tzinfo=UTC)
        found = split_entry(line)[0].clock_differences("Europe/Berlin", *year)
        return [f"{time:%m-%d %H:%M}" for _change, in_cron, in_prime in found for time in (*in_cron, *in_prime)]

    assert differences("30 2 * * * a") == ["03-29 01:00", "03-29 01:30", "10-25 00:30", "10-25 01:30"]
    assert differences("30 4 * * * a") == differences("*/5 * * * * a") == []


def test_only_cronie_schedules_in_cron_tz():
    crontab = "CRON_TZ=Asia/Tokyo\n@daily ./load.sh"
    zones = [converted(crontab, cron).jobs[0].settings.timezone for cron in (DEBIAN, CRONIE)]
    assert zones == ["Europe/Berlin", "Asia/Tokyo"]
    assert converted(crontab, CRONIE).jobs[0].settings.env["TZ"] == CRONIE.zone  # the command keeps the host's zone


def test_cronie_skips_and_repeats_the_times_of_a_cron_tz():
    (job,) = converted("CRON_TZ=Europe/Berlin\n30 2 * * * ./load.sh", CRONIE).jobs
    year = datetime(2026, 1, 1, tzinfo=UTC), datetime(2027, 1, 1, tzinfo=UTC)
    spring, autumn = job.schedule.clock_differences("Europe/Berlin", *year)
    assert [(len(one.only_cron), len(one.only_prime)) for one in (spring, autumn)] == [(0, 1), (1, 0)]


def host_with(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return find_cron(root)


@pytest.mark.parametrize(
    ("files", "zone"),
    [
        ({"etc/default/cron": "# TZ=UTC\nTZ='Asia/Tokyo'\n"}, "Asia/Tokyo"),
        ({"etc/default/cron": "TZ=:/etc/localtime\n"}, "UTC"),
        ({"etc/pam.d/crond": "", "etc/sysconfig/crond": "TZ=:Asia/Tokyo\n"}, "Asia/Tokyo"),
        ({"etc/systemd/system/cron.service.d/a.conf": '[Service]\nEnvironment=A=1 "TZ=Asia/Tokyo"\n'}, "Asia/Tokyo"),
        ({"etc/systemd/system/cron.service": "Environment=TZ=UTC\nEnvironmentFile=-/tz", "tz": "TZ=Japan"}, "Japan"),
    ],
)
def test_the_daemons_own_time_zone_moves_the_schedule_but_not_the_command(tmp_path, files, zone):
    (job,) = converted("@daily ./load.sh", host_with(tmp_path, files)).jobs
    assert (job.settings.timezone, job.settings.env.get("TZ", zone)) == (zone, "UTC")


def test_cronie_passes_on_its_locale_and_has_sbin_in_its_path(tmp_path):
    cron = host_with(tmp_path, {"etc/pam.d/crond": "", "etc/locale.conf": 'LANG="de_DE.UTF-8"\nLC_TIME=C\nA=1\n'})
    path = "/usr/bin:/bin:/usr/sbin:/sbin"
    assert cron.variables == {"PATH": path, "SHELL": "/bin/sh", "LANG": "de_DE.UTF-8", "LC_TIME": "C"}


@pytest.mark.parametrize("files", [{"usr/sbin/crond": ""}, {"etc/default/cron": "TZ=JST-9\n"}])
def test_a_daemon_whose_behaviour_is_unknown_is_refused(tmp_path, files):
    with pytest.raises(CannotImport):
        host_with(tmp_path, files)


def test_values_are_read_as_debians_cron_reads_them():
    (job,) = converted("""A=" padded "\nB="'inner'"\n@daily ./load.sh""").jobs
    assert ("export A=' padded'" in job.script, job.settings.env["B"]) == (True, "inner")


def test_the_host_gives_the_time_zone_and_variables(tmp_path):
    (tmp_path / "etc/default").mkdir(parents=True)
    (tmp_path / "etc/localtime").symlink_to("../usr/share/zoneinfo/America/New_York")
    (tmp_path / "etc/environment").write_text('# A=1\nPATH="/opt/bin:/bin"\nexport EDITOR=vi\n')
    (tmp_path / "etc/default/locale").write_text("LANG=de_DE.UTF-8\n")
    cron = find_cron(tmp_path)
    assert cron.zone == "America/New_York"
    assert cron.variables == {**DEBIAN.variables, "EDITOR": "vi", "LANG": "de_DE.UTF-8"}

    (tmp_path / "lib/systemd/system").mkdir(parents=True)
    (tmp_path / "lib/systemd/system/cron.service").write_text("ExecStart=/usr/sbin/cron -f -P $EXTRA_OPTS\n")
    assert find_cron(tmp_path).variables["PATH"] == "/opt/bin:/bin"


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("cd app && . ./.env && .venv/bin/python -u scripts/Export.py >> log", "export"),
        ("flock -n /tmp/a.lock timeout 5m php artisan schedule:run", "schedule-run"),
        ("cd /srv/billing; python3 main.py", "billing"),
        ("bash -lc 'cd app && bundle exec rake cleanup'", "rake-cleanup"),
        ("curl -fsS https://example.com/ping/1234", "curl-example-com"),
        ("df", "df-job"),
        ("./\u65e5\u5831.sh", "job"),
    ],
)
def test_a_job_is_named_after_what_it_runs(command, name):
    assert job_name(command) == name
