"""The one file of `make binary` on a Debian that has no Python. Run by `make binary-check`, as root."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.e2e import python_jobs
from tests.e2e.agents import JOB, READY_S
from tests.framework import certificates
from tests.framework.waiting import until

ROOT = Path(__file__).parents[2]
# Of its mounts nothing is left once the last process has ended.
ENTER = 'mount -t proc proc "$0/proc" && mount --rbind /dev "$0/dev" && exec chroot "$0" "$@"'
SCRIPT = "      for n in 1 2 3 4 5 6 7 8; do echo $n; sleep 1; done\n"
GLIBC = (2, 28)
CA_FILES = {
    "Debian": "etc/ssl/certs/ca-certificates.crt",
    "Red Hat": "etc/pki/tls/certs/ca-bundle.crt",
    "SUSE": "etc/ssl/ca-bundle.pem",
}
LINUX_CALLS = """
import os, signal, subprocess
source, target = os.memfd_create("source"), os.memfd_create("target", os.MFD_CLOEXEC)
os.write(source, b"abcdef")
print(os.copy_file_range(source, target, 3, offset_src=2), os.pread(target, 9, 0))
child = subprocess.Popen(["sleep", "100"])
signal.pidfd_send_signal(os.pidfd_open(child.pid), signal.SIGKILL)
print(child.wait())
os.pidfd_open(child.pid)
"""
EXTENSION = """
#include <Python.h>
static PyModuleDef module = {PyModuleDef_HEAD_INIT, "fast"};
PyMODINIT_FUNC PyInit_fast(void) { return PyModule_Create(&module); }
"""
COMPILE_COMMAND = """
import sysconfig
assert sysconfig.get_config_var("INCLUDEPY") == sysconfig.get_path("include")
print(*sysconfig.get_config_vars("LDSHARED", "CFLAGS", "CCSHARED"), "-I" + sysconfig.get_path("include"))
"""
OPENSSL_SETTINGS = """
config_diagnostics = 1
openssl_conf = start
[start]
ssl_conf = tls
[tls]
system_default = defaults
[defaults]
MaxProtocol = TLSv1.2
"""


class BareHost:
    """A folder with a bare Debian, and prime in it. Its processes have this machine's numbers, and only loopback."""

    def __init__(self, folder: Path, network: str) -> None:
        self.network = network
        self.folder = folder
        self.agent: subprocess.Popen[bytes] | None = None
        self.log = folder / "agent.log"

    def command(self, *words: str) -> list[str]:
        """To be run on it; the process that is started becomes the program."""
        environment = ("env", "-i", "HOME=/root", "PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin")
        namespaces = ("nsenter", f"--net=/run/netns/{self.network}", "unshare", "--mount")
        return [*environment, *namespaces, "sh", "-c", ENTER, str(self.folder), *words]

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a program on it to its end."""
        return subprocess.run(self.command(*words), capture_output=True, text=True, check=False)

    def unpacked(self) -> Path:
        """Return the folder to which the file unpacks itself, as a path on this machine."""
        assert self.run("prime", "version").returncode == 0
        (folder,) = self.folder.glob("root/.cache/prime/*/bin")
        return folder.parent

    def python(self, code: str) -> subprocess.CompletedProcess[str]:
        """Run code with the Python that tasks get."""
        return self.run(f"/{self.unpacked().relative_to(self.folder)}/bin/python3", "-c", code)

    def prime(self, *words: str) -> Any:
        """What `prime ... -o json` says on it."""
        done = subprocess.run(self.command("prime", *words, "-o", "json"), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def start(self, *options: str) -> None:
        """Start its agent, and wait until it takes work."""
        begun_s = time.monotonic()
        with self.log.open("wb") as log:
            command = self.command("prime", "agent", "start", "--data-dir", "/var/lib/prime", "--executors", "process")
            self.agent = subprocess.Popen([*command, *options], stdout=log, stderr=log)
        until(self.is_ready, "the agent takes work", timeout_s=READY_S)
        status = Path(f"/proc/{self.agent.pid}/status").read_text()
        memory = next(line.split()[1] for line in status.splitlines() if line.startswith("VmRSS"))
        sys.stdout.write(f"\nready after {time.monotonic() - begun_s:.1f} s, with {int(memory) // 1024} MiB\n")

    def is_ready(self) -> bool:
        assert self.agent is not None
        assert self.agent.poll() is None, self.log.read_text()[-4000:]
        return "agent started" in self.log.read_text()

    def end(self, number: signal.Signals) -> None:
        """End its agent by a signal."""
        assert self.agent is not None
        self.agent.send_signal(number)
        self.agent.wait(READY_S)


@pytest.fixture
def host() -> Iterator[BareHost]:
    """Bare, but for dist/prime."""
    folder = ROOT / "build" / "debian"
    subprocess.run([ROOT / "scripts" / "debian", folder], check=True)
    subprocess.run(["cp", "-f", ROOT / "dist" / "prime", folder / "usr/local/bin/prime"], check=True)
    subprocess.run(["rm", "-rf", folder / "var/lib/prime", folder / "root/.cache", folder / "agent.log"], check=True)
    for name in (*CA_FILES.values(), "usr/lib/ssl/openssl.cnf"):
        (folder / name).unlink(missing_ok=True)
    one = BareHost(folder, f"prime-bare-{os.getpid()}")
    subprocess.run(["ip", "netns", "add", one.network], check=True)
    try:
        subprocess.run(["ip", "-netns", one.network, "link", "set", "lo", "up"], check=True)
        yield one
        if one.agent is not None and one.agent.poll() is None:
            one.end(signal.SIGTERM)
    finally:
        subprocess.run(["ip", "netns", "delete", one.network], check=True)


def test_no_program_needs_a_symbol_of_a_newer_glibc(host: BareHost) -> None:
    files = [file for file in host.unpacked().rglob("*") if file.is_file()]
    programs = [file for file in files if file.read_bytes().startswith(b"\x7fELF")]
    needs = {}
    for program in programs:
        versions = subprocess.check_output(["readelf", "--version-info", "--wide", program], text=True)
        needed = versions.partition("Version needs section")[2]
        assert not re.search(r"GLIBC_(ABI|PRIVATE)", needed), program
        found = [(int(major), int(minor)) for major, minor in re.findall(r"GLIBC_(\d+)\.(\d+)", needed)]
        needs[program.name] = max(found, default=(0, 0))
    sys.stdout.write(f"\n{len(programs)} programs and libraries need glibc {max(needs.values())}\n")
    assert {"python3", "uv", "libcrypto.so.3", "libstdc++.so.6"} <= needs.keys()
    assert {name: version for name, version in needs.items() if version > GLIBC} == {}


def test_nothing_is_read_from_the_folder_of_the_build(host: BareHost) -> None:
    built_in = bytes(ROOT / "build" / "binary" / "python")
    assert [file for file in host.unpacked().rglob("*") if file.is_file() and built_in in file.read_bytes()] == []
    assert host.python("import zoneinfo; print(zoneinfo.TZPATH[0])").stdout == "/usr/share/zoneinfo\n"


def test_tasks_have_the_calls_of_linux_and_the_settings_of_openssl(host: BareHost) -> None:
    ran = host.python(LINUX_CALLS)
    assert (ran.stdout, "ProcessLookupError" in ran.stderr) == ("3 b'cde'\n-9\n", True), ran
    settings = host.folder / "usr/lib/ssl/openssl.cnf"
    settings.parent.mkdir(exist_ok=True)
    settings.write_text(OPENSSL_SETTINGS)
    assert host.python("import ssl; print(ssl.create_default_context().maximum_version.name)").stdout == "TLSv1_2\n"


def test_the_python_of_tasks_builds_and_imports_c_code(host, tmp_path):
    python = host.unpacked() / "bin" / "python3"  # on this machine, because the bare one has no compiler
    (tmp_path / "fast.c").write_text(EXTENSION)
    compiler = subprocess.check_output([python, "-c", COMPILE_COMMAND], text=True).split()
    subprocess.run([*compiler, "fast.c", "-o", "fast.so"], cwd=tmp_path, check=True)
    subprocess.run([python, "-c", "import fast"], cwd=tmp_path, check=True)


def test_commands_and_tasks_trust_the_certificates_of_the_host(host: BareHost) -> None:
    def is_trusted(*variables: str) -> bool:
        return host.run("env", *variables, "prime", "--host", url, "cluster", "status").returncode == 0

    url = "https://127.0.0.1:9100"
    request = f"import urllib.request; urllib.request.urlopen('{url}/readyz')"
    certificate, key = certificates.make(host.folder)
    other, _key = certificates.make(host.folder, "other", host="other.example.com")
    host.start("--tls-cert", f"/{certificate.name}", "--tls-key", f"/{key.name}")
    assert "CERTIFICATE_VERIFY_FAILED" in host.python(request).stderr
    assert not is_trusted()
    assert is_trusted(f"SSL_CERT_FILE=/{certificate.name}")
    for family, name in CA_FILES.items():
        bundle = host.folder / name
        bundle.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(certificate, bundle)
        assert host.python(request).stderr == "", family
        assert is_trusted(), family
        assert not is_trusted(f"SSL_CERT_FILE=/{other.name}"), family
        bundle.unlink()


def test_a_killed_agent_finds_its_task_again_where_there_is_no_python(host: BareHost) -> None:
    without = subprocess.run(host.command("sh", "-c", "command -v python3 python"), capture_output=True, check=False)
    assert without.stdout == b""
    host.start()
    (host.folder / "job.yaml").write_text(JOB.format(name="counts", script=SCRIPT))
    run = host.prime("job", "run", "-f", "/job.yaml")["run"]["id"]
    until(lambda: host.prime("run", "show", run)["run"]["instances"][0]["state"] == "running", "it runs", timeout_s=60)
    host.end(signal.SIGKILL)
    host.start()
    ended = host.prime("run", "wait", run)["run"]
    assert ended["state"] == "success"
    (attempt,) = ended["instances"][0]["attempts"]
    assert attempt["exit_code"] == 0
    logs = subprocess.run(host.command("prime", "run", "logs", run), capture_output=True, text=True, check=True).stdout
    assert [line.split()[-1] for line in logs.splitlines()] == list("12345678")


def test_python_runs_with_its_files_and_packages_where_there_is_no_python(host: BareHost) -> None:
    python_jobs.write_project(host.folder / "project", "process")
    host.start()
    command = host.command("prime", "job", "run", "-f", "/project/jobs/load/job.yaml", "--follow")
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (ran.returncode, python_jobs.PRINTED - python_jobs.printed(ran.stdout)) == (0, set()), ran
    script = f"cd /project && prime job apply jobs/jobs.py && prime {' '.join(python_jobs.FUNCTION_RUN)}"
    ran = subprocess.run(host.command("sh", "-c", script), capture_output=True, text=True, check=False)
    assert (ran.returncode, python_jobs.FUNCTION_PRINTED in ran.stdout) == (0, True), ran
