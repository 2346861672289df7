"""Carries out the steps of a plan, as root. A rerun completes a step that was interrupted at any point."""

from __future__ import annotations

import json
import os
import pwd
import secrets
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from agent.cli.install import plan, restoring, stopping, takeover
from agent.cli.install.errors import StepFailed
from agent.cli.install.plan import AdminToken, Command, File, Folder, Remove, Restore, Step, Stop, TakeOver
from agent.cli.terminal import formatting
from agent.client.client import Client
from agent.client.errors import ClientError, suppress_refused
from agent.config import sources
from agent.errors import PrimeError
from agent.store.errors import StoreError
from agent.util.files import closing_fd, remove_tree, sync_directory, write_all
from consensus.errors import LogError

COMMAND_S: Final = 180
PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
RERUN: Final = "then run the same command again to finish the installation"


def carry_out(step: Step) -> None:
    """Carry out one step. Raises StepFailed."""
    try:
        match step:
            case Folder():
                _create(step)
            case File():
                _write(step)
            case Command():
                _run(step)
            case Remove():
                step.path.unlink()
            case Stop():
                stopping.stop_when_idle(step.data_dir)
            case TakeOver():
                _take_over(step)
            case Restore():
                restoring.restore(step)
            case AdminToken():
                _save_admin_token(step)
    except StepFailed:
        raise
    except (OSError, ClientError, PrimeError, StoreError, LogError) as error:
        raise StepFailed(f"could not {step}: {error}", f"fix the cause, {RERUN}") from error


def _create(folder: Folder) -> None:
    account = pwd.getpwnam(folder.owner)
    folder.path.mkdir(mode=0o700, exist_ok=True)
    folder.path.chmod(folder.mode)
    os.chown(folder.path, account.pw_uid, pwd.getpwnam(folder.group_of or folder.owner).pw_gid)


def _write(file: File) -> None:
    """Write a file that gets its name only when it is complete. No link is followed."""
    account = pwd.getpwnam(file.owner)
    temporary = file.path.with_name(f".{file.path.name}.tmp")
    temporary.unlink(missing_ok=True)
    try:
        with closing_fd(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)) as descriptor:
            write_all(descriptor, file.text.encode())
            os.fchmod(descriptor, file.mode)
            os.fchown(descriptor, account.pw_uid, account.pw_gid)
            os.fsync(descriptor)
        temporary.rename(file.path)
    finally:
        temporary.unlink(missing_ok=True)
    sync_directory(file.path.parent)


def _run(command: Command, stdin: str = "") -> None:
    """Run a command without the caller's terminal or PRIME_ variables, and pass on its warnings."""
    account = pwd.getpwnam(command.user)
    try:
        done = subprocess.run(
            command.words,
            input=stdin,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=COMMAND_S,
            check=False,
            cwd="/",
            env=_environment(account),
            user=account.pw_uid,
            group=account.pw_gid,
            extra_groups=os.getgrouplist(account.pw_name, account.pw_gid),
            start_new_session=True,
        )
    except subprocess.TimeoutExpired as error:
        message = f"could not {command}: it did not finish within {COMMAND_S} seconds"
        raise StepFailed(message, f"{command.hint}, {RERUN}") from error
    if done.returncode:
        message = f"could not {command}: it exited with {done.returncode}"
        raise StepFailed(message, f"{command.hint}, {RERUN}", details=(done.stdout + done.stderr).strip())
    for line in done.stderr.splitlines():
        if line.startswith("warning: "):
            formatting.note(line)


def _environment(account: pwd.struct_passwd) -> dict[str, str]:
    environment = {"PATH": PATH, "HOME": account.pw_dir, "USER": account.pw_name, "LOGNAME": account.pw_name}
    if account.pw_uid == 0:  # the context belongs where the caller's own commands look for it
        environment |= {name: os.environ[name] for name in ("HOME", "XDG_CONFIG_HOME") if name in os.environ}
    return environment


def _take_over(step: TakeOver) -> None:
    uid = pwd.getpwnam(step.user).pw_uid
    takeover.take_settings(step.config, plan.SETTINGS.parent, uid)
    takeover.take_data(step.config, uid, plan.DATA, step.home, step.moved_from)
    if plan.CACHE.exists() and plan.CACHE.stat().st_uid != 0:  # tasks could change the programs unpacked there
        for entry in plan.CACHE.iterdir():
            if not step.config.python_cache_dir.is_relative_to(entry) and not remove_tree(entry):
                raise OSError(f"cannot delete {entry}")
        os.chown(plan.CACHE, 0, 0)


def _save_admin_token(step: AdminToken) -> None:
    """Create the token and hand it over. It ends the bootstrap token's validity, so it stays on disk until then."""
    config = sources.gather({}, {}, plan.SETTINGS).config
    url = json.loads((config.data_dir / "agent.json").read_text())["http"]

    def client(token: str) -> Client:
        return Client([url], token=token, limit_s=COMMAND_S, ca=None)

    exposed = _saved_token(step) if step.taken_from else ""
    is_unfinished = plan.UNSAVED_TOKEN.exists()
    token = _read_token(plan.UNSAVED_TOKEN) if is_unfinished else ""
    if not token:
        candidates = (_read_token(Path(config.bootstrap_token or plan.BOOTSTRAP_TOKEN)), exposed)
        signer = next((one for one in candidates if one and _admin_name(client(one))), "")
        if not signer and is_unfinished:
            message = "the first admin token was lost before it could be saved, so nobody can use this new cluster"
            raise StepFailed(message, "start over: see docs/install.md#uninstall")
        if not signer:
            return
        token = _create_token(client(signer), step.name)
    for command in step.commands(url, config.tls_cert):
        _run(command, stdin=token)
    if exposed:
        if name := _admin_name(client(exposed)):
            client(token).delete(("tokens", name))
        _run(Command((str(step.program), "context", "remove", step.context), step.taken_from))
    plan.UNSAVED_TOKEN.unlink()


def _saved_token(step: AdminToken) -> str:
    """Return the token that an earlier installer saved for the tasks' user, or ""."""
    file = Path(pwd.getpwnam(step.taken_from).pw_dir, ".config/prime/contexts.json")
    if not file.is_file():
        return ""
    try:
        token: str = json.loads(file.read_text())["contexts"].get(step.context, {}).get("token", "")
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise StepFailed(f"{file} is not a valid contexts file", f"fix or delete it, {RERUN}") from error
    return token


def _admin_name(client: Client) -> str:
    """Return the name of a client's token, or "" unless that is a valid admin token."""
    with suppress_refused("bootstrap_over", "bad_token", "token_expired"):
        caller = client.get(("me",))
        return caller["name"] if caller["role"] == "admin" else ""
    return ""


def _create_token(client: Client, name: str) -> str:
    if any(token["name"] == name for token in client.get(("tokens",))["tokens"]):
        name = f"{name}-{secrets.token_hex(2)}"
    with _uninterrupted():
        _write(File(plan.UNSAVED_TOKEN, plan.ROOT, "", is_secret=True))
        token: str = client.post(("tokens",), {"name": name, "role": "admin"})["token"]
        _write(File(plan.UNSAVED_TOKEN, plan.ROOT, token, is_secret=True))
    return token


def _read_token(path: Path) -> str:
    return path.read_text(errors="replace").strip()


@contextmanager
def _uninterrupted() -> Iterator[None]:
    """Delay Ctrl-C, `kill` and the end of an SSH session until the end of the block."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM, signal.SIGHUP))
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
