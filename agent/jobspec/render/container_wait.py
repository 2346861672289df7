"""The wait for background processes inside a container, whose engine kills them as soon as its command exits.

It follows `executors/local/leftovers.py`, but a shell sees no exit codes of orphans. Daemons such as `gpg-agent` start
a session of their own, so it ignores them.
"""

from __future__ import annotations

import re
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, is_allowed

_STARTS_A_PROCESS: Final = re.compile(r"(?<![&<>|])&(?![&>])|>\(")
_WAIT: Final = """\
prime_code_if_killed=$1 prime_stopped= prime_task=
shift
trap 'prime_stopped=1; kill "$prime_task" 2> /dev/null' TERM
"$@" &
prime_task=$!
wait "$prime_task"; prime_code=$?
while [ -n "$prime_stopped" ] && kill -0 "$prime_task" 2> /dev/null; do wait "$prime_task"; prime_code=$?; done
read -r prime_stat < /proc/$$/stat || exit "$prime_code"
set -- ${prime_stat##*) }
prime_session=$4 prime_looks=0 prime_idle=
case $prime_session in 1 | $$) ;; *) exit "$prime_code" ;; esac
while [ -z "$prime_stopped" ]; do
  prime_left=
  for prime_file in /proc/[0-9]*/stat; do
    read -r prime_stat 2> /dev/null < "$prime_file" || continue
    set -- ${prime_stat##*) }
    if [ "$1" = Z ] || [ "$4" != "$prime_session" ]; then continue; fi
    prime_name=${prime_stat#*(} prime_pid=${prime_stat%% *}
    prime_name=${prime_name%)*}
    case $prime_pid:$prime_name in
      1:* | $$:*) ;;
      *:sleep | *:tail) if [ "$2" = 1 ] || [ "$2" = $$ ]; then prime_idle="$prime_idle $prime_pid"; fi ;;
      *) prime_left=$prime_name ;;
    esac
  done
  if [ -z "$prime_left" ]; then exit "$prime_code"; fi
  if [ "$prime_looks" = 10 ]; then kill $prime_idle 2> /dev/null; fi
  if [ "$prime_looks" = 50 ]; then break; fi
  prime_looks=$((prime_looks + 1)) prime_idle=
  sleep 0.1
done
if [ "$prime_code" != 0 ]; then exit "$prime_code"; fi
if [ -n "$prime_stopped" ]; then exit 143; fi
if [ "$prime_code_if_killed" != 0 ]; then
  echo "error: a background process was killed 5 seconds after the task had exited: $prime_left." \\
    'Wait for it with `wait "$pid"`, stop it, or set `allow: [background_processes]`' >&2
fi
exit "$prime_code_if_killed"
"""


def with_wait(bundle: Bundle, script: str, entrypoint: tuple[str, ...]) -> tuple[str, ...]:
    """Return a script's entrypoint with the wait, unless none of the job's code can start a background process."""
    if not (bundle.files or bundle.assets or _STARTS_A_PROCESS.search(script)):
        return entrypoint
    code_if_killed = "0" if is_allowed(bundle.job, Check.BACKGROUND_PROCESSES) else "1"
    return ("/bin/sh", "-c", _WAIT, "sh", code_if_killed, *entrypoint)
