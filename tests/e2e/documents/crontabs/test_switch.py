"""An imported crontab runs under the installed service as it did under cron, and can be handed over and back."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime, timedelta

import pytest

from tests.e2e.documents.crontabs.server import HOME, Server
from tests.e2e.documents.machine import ROOT
from tests.e2e.documents.reader import Shell, document, follow
from tests.framework.effort import effort
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(900)]
PROBE = """\
import json, os, sys
seen = {
    "arguments": sys.argv[1:], "folder": os.getcwd(), "user": os.getresuid(), "group": os.getresgid(),
    "groups": sorted(os.getgroups()), "umask": os.umask(0o22), "nice": os.nice(0), "input": sys.stdin.read(),
    "tmp": os.stat("/tmp").st_ino, **os.environ,
}
json.dump(seen, open("../seen.json", "w"))
"""
PROBE_CRONTAB = r"""
PLAIN = two  words # and no comment
QUOTED=" padded "
NESTED="'inner'"
BOTH="' inner ' "
EMPTY=""
LITERAL=$HOME/{{ .x }}\%
LOGNAME=other
PROJECT=shop
SCRIPT=own
DB_PASSWORD=it's \a $ecret
0 0 * * * false | true; cd app && /usr/bin/python3 probe.py 5\% 'a\\b\c' '{{ .x }}' "$JOB_DIR" ~ * # a comment
"""
OVERRIDES = f"SHELL=/bin/bash\nPATH=/nowhere\nHOME={HOME}/.\n"
# The variables that docs/from-cron.md lists.
EXTRA = re.compile(
    r"JOB_(DIR|LABELS|DESTINATION)|DSTART|DEND|EXECUTION_TIME|(SCHEDULE|INSTANCE_|OPTIMUS_|PRIME_)\w+|PYTHONUNBUFFERED"
    r"|USER"
)
LIST_FILES = "find app -printf '%p %u %g %m %i\\n'"


@pytest.fixture
def server(start_machine):
    server = Server(start_machine())
    server.set_zone("Europe/Berlin")
    server.install_prime()
    return server


def printed_commands(output):
    """Return the indented commands that an import printed."""
    return [block for block in output.split("\n\n") if block.startswith("  cd ")]


def differences(server, crontab):
    """Return what the probe sees differently under cron and under prime, apart from the listed variables."""
    server.run("crontab -", crontab)
    midnight = datetime(2026, 1, 1, 23, tzinfo=UTC)
    server.run_cron(midnight - timedelta(minutes=1), midnight)
    in_cron = json.loads(server.run("cat seen.json && rm seen.json"))

    store_secrets, _switch, _undo = printed_commands(server.run("prime cron import"))
    server.run(f"{store_secrets} && prime job apply && prime job run false --wait")
    in_prime = json.loads(server.run("cat seen.json && rm -r seen.json crontab"))
    assert (in_cron["folder"], in_cron["arguments"][0]) == (f"{HOME}/app", "5%")
    assert in_prime.pop("TZ") == "Europe/Berlin"
    names = {*in_cron, *(name for name in in_prime if not EXTRA.fullmatch(name))}
    return {name: (in_cron.get(name), in_prime.get(name)) for name in names if in_cron.get(name) != in_prime.get(name)}


def test_the_guide_works_and_a_probe_sees_what_it_saw_under_cron(server):
    (server.machine.files / "etc/default/locale").write_text('LANG="C.UTF-8"\n')
    (server.machine.files / "etc/environment").write_text("PATH=/opt/bin:/usr/bin\nexport SITE='a b'\nCUT=a#b\n")
    server.run("mkdir app && cat > app/probe.py", PROBE)
    files = server.run(LIST_FILES)
    assert [differences(server, overrides + PROBE_CRONTAB) for overrides in ("", OVERRIDES)] == [{}, {}]
    assert server.run(LIST_FILES) == files

    guide = document("docs/from-cron.md")
    server.run("crontab -", guide.partition("$ crontab -l\n")[2].partition("$ prime")[0])
    terminal = Shell(ROOT, server.machine.environment(), server.as_deploy())
    try:
        follow(guide, terminal)
    finally:
        terminal.close()


def test_no_minute_is_lost_or_doubled_by_a_switch_an_undo_and_another_switch(server):
    """The short form skips the waits, and so only checks which scheduler has the job."""
    takes_minutes = effort(short=False, long=True)
    crontab = '* * * * * echo "$(( $(date +\\%s) / 60 )) $(printenv PRIME_JOB)" >> minutes\n'
    server.run("touch minutes && crontab -", crontab)
    switch, undo = printed_commands(server.run("prime cron import"))
    prelude = "" if takes_minutes else "sleep() { :; };"

    def minutes():
        return [line.split(" ") for line in (server.home / "minutes").read_text().splitlines()]

    def expect(*, in_prime):
        assert ("# moved to prime" in server.run("crontab -l")) is in_prime
        assert ("cron-" in server.run("prime schedule list --state enabled -o json")) is in_prime
        if takes_minutes:
            earlier = len(minutes())
            until(lambda: len(minutes()) > earlier, "the next minute is written", 90)
            assert bool(minutes()[-1][1]) is in_prime

    server.run("(crontab -l; echo '# edited') | crontab -")
    assert server.attempt(f"sleep() {{ :; }}; {switch}").returncode == 1
    server.run("crontab crontab/before.cron")
    if takes_minutes:
        server.start_cron()
    expect(in_prime=False)
    for command in (switch, undo, switch):
        server.run(prelude + command)
        expect(in_prime=command == switch)

    server.run("cd crontab && prime problems --strict")
    if takes_minutes:
        numbers = [int(minute) for minute, _job in minutes()]
        assert numbers == list(range(numbers[0], numbers[-1] + 1))


def test_a_line_that_was_removed_during_the_switch_is_not_enabled_by_the_next_import(server):
    server.run("crontab -", "@yearly ./kept.sh\n@yearly ./removed.sh\n")
    switch, _undo = printed_commands(server.run("prime cron import"))
    server.run("crontab -", "@yearly ./kept.sh\n")
    assert server.attempt(f"sleep() {{ :; }}; {switch}").returncode == 1

    switch, _undo = printed_commands(server.run("rm -r crontab && prime cron import"))
    server.run(f"sleep() {{ :; }}; {switch}")
    enabled = server.run("prime schedule list --state enabled -o json")
    assert ("kept" in enabled, "removed" in enabled) == (True, False)
