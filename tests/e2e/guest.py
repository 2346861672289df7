"""A virtual machine with Debian 13, real systemd and cgroup v2, and this clone's prime. It has no network.

Debian and prime's dependencies are installed once, in `.venv/guest`. Building that needs root.
"""

from __future__ import annotations

import base64
import hashlib
import re
import secrets
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

from tests.framework.waiting import until

ROOT: Final = Path(__file__).parents[2]
PATIENCE_S: Final = 1200  # the processor is emulated, so a boot alone can take minutes
_CACHE: Final = ROOT / ".venv" / "guest"
_TOOLS: Final = {"qemu-system-x86_64": "qemu-system-x86", "mmdebstrap": "mmdebstrap", "mkfs.ext4": "e2fsprogs"}
_PACKAGES: Final = "systemd-sysv,udev,dbus,linux-image-cloud-amd64,ca-certificates,curl"
_PYTHON: Final = "3.15"
_PIP: Final = (sys.executable, "-m", "pip", "--quiet")
_GUEST_PIP: Final = ("/opt/prime/bin/pip", "--quiet", "install", "--no-index")
_COPY_SOURCE: Final = 'cd "$0" && git ls-files -zco --exclude-standard -- . :!tests | xargs -0 cp --parents -t "$1"'
_SLOW_UNITS: Final = ("systemd-udev-trigger", "ldconfig", "serial-getty@ttyS0", "getty-static")  # and unneeded
_KERNEL_OPTIONS: Final = " ".join(
    ["root=/dev/vda rw quiet console=ttyS0 systemd.debug_shell=ttyS1"]
    + [f"systemd.mask={unit}.service" for unit in _SLOW_UNITS]
)


def _run(*words: str | Path) -> None:
    subprocess.run(words, check=True, stdin=subprocess.DEVNULL)


def _chroot(root: Path, *words: str) -> None:
    _run("chroot", root, "env", "--ignore-environment", "PATH=/usr/sbin:/usr/bin", *words)


def debian() -> Path:
    """Return the cached folder with a fresh Debian."""
    if missing := [package for program, package in _TOOLS.items() if not shutil.which(program)]:
        _run(ROOT / "scripts" / "apt-install", *missing)
    root = _CACHE / f"debian-{hashlib.sha256(_PACKAGES.encode()).hexdigest()[:8]}"
    if not root.exists():
        partial = _CACHE / "partial"
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        options = ["--variant=minbase", f"--include={_PACKAGES}", '--aptopt=Acquire::Check-Valid-Until "false"']
        _run("unshare", "--mount", "mmdebstrap", *options, "trixie", partial)
        _run(ROOT / "scripts" / "python-in", partial)
        _chroot(partial, "/usr/local/bin/python3", "-m", "venv", "/opt/prime")
        partial.rename(root)
    return root


def build_wheel(folder: Path) -> Path:
    """Build this clone's wheel in an empty folder."""
    source = folder / "source"  # a build leaves files in its source folder
    source.mkdir(parents=True)
    _run("sh", "-c", _COPY_SOURCE, ROOT, source)
    _run(*_PIP, "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", folder, source)
    (wheel,) = folder.glob("*.whl")
    return wheel


def install_prime(root: Path) -> None:
    """Install this clone's wheel in /opt/prime. Dependencies that an earlier call has installed are kept."""
    wheels = root / "wheels"
    shutil.rmtree(wheels, ignore_errors=True)
    wheel = build_wheel(wheels)
    installed = root / "opt" / "prime" / "pyproject.toml"
    if not installed.exists() or installed.read_text() != (ROOT / "pyproject.toml").read_text():
        _run(*_PIP, "download", "--python-version", _PYTHON, "--only-binary=:all:", "--dest", wheels, wheel)
    _chroot(root, *_GUEST_PIP, "--force-reinstall", "--no-deps", f"/wheels/{wheel.name}")
    _chroot(root, *_GUEST_PIP, "--find-links=/wheels", "prime-engine")
    shutil.copy(ROOT / "pyproject.toml", installed)
    shutil.rmtree(wheels)


class Guest:
    """One virtual machine, from its first boot until `end`. Its disk and console log are in `folder`."""

    def __init__(self, root: Path, folder: Path) -> None:
        self.console = folder / "console.log"
        self._disk = folder / "disk.img"
        _run("mkfs.ext4", "-q", "-d", root, self._disk, "4G")
        self._shell, theirs = socket.socketpair()
        options = {
            "-accel": "tcg",
            "-icount": "shift=1",  # its clock counts instructions, so a slow host cannot make it miss deadlines
            "-rtc": "clock=vm",
            "-m": "1536",
            "-nic": "none",
            "-display": "none",
            "-kernel": str(root / "vmlinuz"),
            "-initrd": str(root / "initrd.img"),
            "-append": _KERNEL_OPTIONS,
            "-drive": f"file={self._disk},format=raw,if=virtio,cache=unsafe",
            "-chardev": f"socket,id=shell,fd={theirs.fileno()}",
        }
        command = ["qemu-system-x86_64", *(word for option in options.items() for word in option)]
        command += ["-serial", f"file:{self.console}", "-serial", "chardev:shell"]
        with theirs:
            self._qemu = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()])

    def wait_for_boot(self, earlier_boot_id: str = "") -> None:
        """Wait until systemd has started its services, in another boot than the given one."""

        def is_up() -> bool:
            response = self._ask("cat /proc/sys/kernel/random/boot_id", timeout_s=10)
            return response is not None and response[0] == 0 and response[1].strip() != earlier_boot_id

        until(is_up, "the guest has booted", PATIENCE_S)
        self.run("until systemctl is-system-running --wait | grep -q -x -e running -e degraded; do sleep 1; done")

    def reboot(self) -> None:
        """Reboot as an operator does, and wait for the next boot."""
        boot_id = self.run("cat /proc/sys/kernel/random/boot_id").strip()
        self.run("systemctl reboot")
        self.wait_for_boot(boot_id)

    def run(self, script: str) -> str:
        """Run a script as root in /root, and return its output. It must succeed."""
        response = self._ask(script, PATIENCE_S)
        assert response is not None, f"no response to {script}; see {self.console}"
        code, output = response
        assert code == 0, f"{script}\nexit code {code}: {output}"
        return output

    def write(self, path: str, text: str) -> None:
        """Create a file and its folder."""
        self.run(f"install -D -m 644 /dev/stdin {path} <<'END_OF_FILE'\n{text}\nEND_OF_FILE")

    def _ask(self, script: str, timeout_s: float) -> tuple[int, str] | None:
        """Return the exit code and output of a script, or None if the root shell on the serial port is silent."""
        assert self._qemu.poll() is None, f"qemu has exited; see {self.console}"
        mark = secrets.token_hex(4)
        encoded = base64.b64encode(f"export HOME=/root NO_COLOR=1; cd; {script}".encode()).decode()
        line = f'o=$(bash -ec "$(echo {encoded} | base64 -d)" </dev/null 2>&1); c=$?; '
        line += f'echo {mark}:$c:$(printf %s "$o" | base64 -w0):\n'
        self._shell.sendall(b"\n" + line.encode())
        received = b""
        deadline_s = time.monotonic() + timeout_s
        while not (found := re.search(rf"{mark}:(\d+):([\w+/=]*):".encode(), received)):
            self._shell.settimeout(max(0.01, deadline_s - time.monotonic()))
            try:
                data = self._shell.recv(65536)
            except TimeoutError:
                return None
            assert data, f"qemu has exited; see {self.console}"
            received += data
        return int(found[1]), base64.b64decode(found[2]).decode(errors="replace")

    def end(self) -> None:
        """Cut the power, and delete the disk."""
        self._qemu.kill()
        self._qemu.wait()
        self._shell.close()
        self._disk.unlink()
