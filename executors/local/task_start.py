"""The start of a local task.

A plain task is spawned, which is cheap. A task that runs as another user or in a cgroup is forked instead: its process
prepares itself and then runs the program.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import resource
import signal
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

from executors.host import boottime_s
from executors.local.cgroups import Cgroup
from executors.local.posix_spawn import AVAILABLE, spawn
from executors.local.priority import be_killed_first, children_killed_first
from executors.local.supervisor_order import Order
from executors.privileges import PR_SET_PDEATHSIG, become, hand_over, prctl
from executors.procfs import limit_marked, set_limit_mark

_LATE: Final = b"late"  # what the forked process reports instead of an error
_NO_CGROUP: Final = b"no cgroup"
_starting: Final = threading.Lock()  # a new process inherits this one's mark and open pipes, so one begins at a time


class TooLate(Exception):
    """The not-after of the start has passed. The task was not started."""


class NotInCgroup(Exception):
    """The task could not enter its cgroup and was not started."""


def start_task(order: Order, output: Sequence[int], cgroup: Cgroup | None) -> int:
    """Start the task and return its pid. Raises TooLate, NotInCgroup, or OSError if it cannot be run.

    output: what become its stdout, its stderr and its further descriptors.
    """
    if order.user is None and cgroup is None and AVAILABLE:
        return _spawn(order, output)
    return fork_task(order, output, cgroup)


def why_not_run(order: Order, error: OSError) -> str:
    """Return the message for an error of `start_task`."""
    program = order.command[0]
    if isinstance(error, FileNotFoundError) and error.filename != order.directory and "/" not in program:
        return f"{program}: command not found in PATH={order.environment.get('PATH', '')}"
    return f"{program}: cannot be run in {order.directory}: {error.strerror}"


def exit_of(code: int) -> tuple[int, str]:
    """Return the exit code of a task as a shell gives it, and a note of its signal. code: negative for a signal."""
    if code >= 0:
        return code, ""
    return 128 - code, f"ended by {signal.Signals(-code).name if -code in set(signal.Signals) else f'signal {-code}'}"


def _check_time(order: Order) -> None:
    if boottime_s() > order.not_after_s:
        raise TooLate


def _spawn(order: Order, output: Sequence[int]) -> int:
    Path(order.directory).stat()  # otherwise an error would not say what is missing
    failure: OSError = FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), order.command[0])
    paths = _candidates(order)
    with _starting, limit_marked(order.limit_us), children_killed_first():
        for path in paths:
            _check_time(order)
            try:
                return spawn(path, order.command, order.environment, order.directory, output)
            except PermissionError as error:  # as execvp(3): another folder may have one that can be run
                failure = error
    raise failure


def _candidates(order: Order) -> list[str]:
    """Return where the program may be: one path, or all that are found in PATH."""
    program = order.command[0]
    if "/" in program:
        return [program]
    folders = order.environment.get("PATH", os.defpath).split(os.pathsep)
    paths = [os.path.join(order.directory, folder, program) for folder in folders]  # noqa: PTH118  for each start
    return [path for path in paths if os.path.exists(path)]  # noqa: PTH110


def fork_task(order: Order, output: Sequence[int], cgroup: Cgroup | None) -> int:
    """Start a task as `start_task` does, always by a fork. The kernel kills it when the calling thread ends."""
    supervisor = os.getpid()
    with _starting:
        status, status_task = os.pipe()
        try:
            pid = os.fork()
            if pid == 0:
                _become_task(order, supervisor, output, cgroup, status_task)
        except OSError:
            os.close(status)
            raise
        finally:
            os.close(status_task)
    with os.fdopen(status, "rb") as file:
        failure = file.read()  # empty after a successful exec, which closes the other end
    if not failure:
        return pid
    os.waitpid(pid, 0)
    if failure == _LATE:
        raise TooLate
    if failure == _NO_CGROUP:
        raise NotInCgroup
    raise OSError(*json.loads(failure))


def _become_task(order: Order, supervisor: int, output: Sequence[int], cgroup: Cgroup | None, status: int) -> NoReturn:
    """In the forked child: become the task, or write the error to `status`."""
    try:
        os.setsid()
        _end_with(supervisor)
        signal.set_wakeup_fd(-1)
        for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
            with contextlib.suppress(OSError):  # numbers reserved by the C library
                signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        set_limit_mark(order.limit_us)
        be_killed_first()
        if cgroup is not None:
            try:
                cgroup.add(os.getpid())
            except OSError:
                raise NotInCgroup from None
        for target, fd in enumerate(output, 1):
            os.dup2(fd, target, inheritable=True)  # exec closes all others (PEP 446)
        if order.user is not None:
            hand_over(Path(order.root), Path(order.directory), order.user)
            for fd in output:  # otherwise the user could not open /dev/stdout
                os.fchown(fd, order.user.uid, order.user.gid)
        os.chdir(order.directory)
        if order.user is not None:
            if order.umask is not None:
                os.umask(order.umask)
            if order.processes_max is not None:
                resource.setrlimit(resource.RLIMIT_NPROC, (order.processes_max, order.processes_max))
            become(order.user, is_confined=order.is_confined)
            _end_with(supervisor)  # a change of user resets this in the kernel
        _check_time(order)
        os.execvpe(order.command[0], order.command, order.environment)  # noqa: S606  no shell is meant
    except TooLate:
        os.write(status, _LATE)
    except NotInCgroup:
        os.write(status, _NO_CGROUP)
    except OSError as error:
        path = os.fsdecode(error.filename or "")
        os.write(status, json.dumps([error.errno, error.strerror, path]).encode())
    except BaseException as error:  # the supervisor reports it to the agent
        os.write(status, json.dumps([errno.EINVAL, repr(error)]).encode())
    finally:
        os._exit(1)


def _end_with(supervisor: int) -> None:
    prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != supervisor:  # it died before the line above
        os._exit(1)
