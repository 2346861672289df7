"""Keeps cron's mail: a job from a line with MAILTO sends any output through the host's sendmail, as cron did.

Output is often the only sign of trouble, as when `dump | gzip` exits with 0, and some commands exist to print a report.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Mapping
from typing import Final

from agent.cli.cron.errors import StaysInCron
from agent.cli.cron.host import Cron

ASSET: Final = "mail-output.sh"
SCRIPT: Final = r"""
# Like cron, mail any output to $MAILTO. The job's script runs again as a child, whose output also goes to the log.
if [ -z "${cron_mail-}" ]; then
  cron_mail=$(command -p mktemp -d) || exit
  trap 'command -p rm -r "$cron_mail"' EXIT
  trap 'exit 143' TERM
  { cron_mail=$cron_mail "$0" 2>&1; echo $? > "$cron_mail/code"; } | command -p tee "$cron_mail/output"
  PATH=/usr/sbin:/usr/bin:/bin:$PATH
  code=$(cat "$cron_mail/code")
  if [ -s "$cron_mail/output" ] && [ "$code" != "${no_mail_after-}" ]; then
    {
      printf 'From: %s (Cron Daemon)\nTo: %s\n' "${MAILFROM:-$LOGNAME}" "$MAILTO"
      printf 'Subject: Cron <%s@%s> %s\n' "$LOGNAME" "$(uname -n)" "$PRIME_JOB"
      printf 'Content-Type: text/plain; charset=UTF-8\n\n'
      cat "$cron_mail/output"
    } | sendmail -i -odi -t ${MAILFROM:+-f "$MAILFROM"} || {
      echo "cannot mail the output to $MAILTO" >&2
      [ "$code" != 0 ] || code=75
    }
  fi
  exit "$code"
fi
unset cron_mail no_mail_after
""".lstrip()
"""`-odi` delivers before sendmail exits, because a task cannot leave processes behind."""
_SOURCE: Final = f'. "$JOB_DIR/in/{ASSET}"'
_ADDRESS: Final = r"\w[\w.+@=-]*"
_PATTERNS: Final = {"MAILTO": rf"{_ADDRESS}(?:, ?{_ADDRESS})*", "MAILFROM": f"(?:{_ADDRESS})?"}


def mail_line(variables: Mapping[str, str], cron: Cron, *, only_failures: bool, has_channel: bool) -> str:
    """Return the line of a job's script that mails its output, or "" if cron mails nothing. Raises StaysInCron."""
    if not variables.get("MAILTO"):
        return ""
    if not (cron.has_sendmail or shutil.which("sendmail", path=variables["PATH"])):
        if has_channel:
            return ""
        hint = 'import with --notify CHANNEL to hear of failures, or set MAILTO="" to do without'
        raise StaysInCron("it has a MAILTO, but this host has no sendmail with which a job could mail its output", hint)
    for name, pattern in _PATTERNS.items():
        if not re.fullmatch(pattern, variables.get(name, ""), re.ASCII):
            raise StaysInCron(f"cron daemons differ in how they read its {name}", "write plain addresses")
    return f"no_mail_after=0; {_SOURCE}" if only_failures else _SOURCE
