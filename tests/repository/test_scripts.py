"""The scripts that set up and sum up the checks."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / "scripts" / "test-image"
BUSYBOX = "#!/bin/sh\n[ \"$1\" = --list ] && printf 'busybox\\nsh\\nls\\n'\n"
DOCKER = '#!/bin/sh\ncase $1 in image) exit 1 ;; import) cat > "$IMAGE" ;; esac\n'
APT_GET = '#!/bin/sh\ncase "$*" in *" download "*) cp "$PACKAGE" busybox-static_1.36_all.deb ;; esac\n'
CONTROL = (
    "Package: busybox-static\nVersion: 1.36\nArchitecture: all\nMaintainer: nobody <n@example.com>\nDescription: x\n"
)


def program(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


@pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="the package can only be made on Debian and its kin")
@pytest.mark.parametrize("folder", ["bin", "usr/bin"])
def test_the_image_is_made_of_the_program_and_not_of_the_packages_hook(tmp_path: Path, folder: str) -> None:
    package, tools = tmp_path / "package", tmp_path / "tools"
    program(package / folder / "busybox", BUSYBOX)
    program(package / "usr/share/initramfs-tools/conf-hooks.d/busybox", "BUSYBOX=y\n")
    program(package / "DEBIAN" / "control", CONTROL)
    deb, image = tmp_path / "package.deb", tmp_path / "image.tar"
    subprocess.run(["dpkg-deb", "--build", str(package), str(deb)], check=True, capture_output=True)
    program(tools / "docker", DOCKER)
    program(tools / "apt-get", APT_GET)
    (tools / "busybox").symlink_to("/bin/true")  # one that needs shared libraries is of no use in an image
    environment = {"PATH": f"{tools}:{os.environ['PATH']}", "PACKAGE": str(deb), "IMAGE": str(image)}
    done = subprocess.run([str(SCRIPT)], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    with tarfile.open(image) as made:
        content = made.extractfile("./bin/busybox")
        assert content is not None
        assert content.read().decode() == BUSYBOX
        assert made.getmember("./bin/sh").linkname == "busybox"


def test_the_totals_count_each_batch_and_give_the_reasons_of_skips(tmp_path: Path) -> None:
    def totals(exit_code: int) -> list[str]:
        command = [sys.executable, SCRIPT.with_name("totals"), tmp_path, str(exit_code)]
        return subprocess.check_output(command, text=True).strip().splitlines()

    assert totals(1) == ["0 passed, 1 failed, 0 skipped"], "a static check has failed"
    (tmp_path / "skipped").write_text("no npm\n")
    program(tmp_path / "a/output", "SKIPPED [2] tests/a.py:7: no engine\n5 passed, 2 skipped in 61.0s (0:01:01)\n")
    program(tmp_path / "b/output", "12 deselected in 0.1s\n")
    assert totals(0) == ["skipped 2: no engine", "skipped 1: no npm", "5 passed, 0 failed, 3 skipped"]
    program(tmp_path / "c/output", "9 passed in 1.0s\nwas a test's output\n1 failed, 1 passed, 2 errors in 3.0s\n")
    program(tmp_path / "d/output", "...Killed\n")
    assert totals(1)[-1] == "6 passed, 4 failed, 3 skipped"


def test_the_checks_announce_each_package_that_a_test_installs() -> None:
    files = [file for file in Path(__file__).parents[1].rglob("*.py") if "bench" not in file.parent.parent.name]
    texts = [text for file in files if "\nfrom tests.framework.packages import " in (text := file.read_text())]
    installed = {name for text in texts for name in re.findall(r'\b(?:install\(|need\("\w+", )"([\w.-]+)"\)', text)}
    assert (
        {"nginx", "procps"} < installed <= set(re.findall(r"[\w.-]+", SCRIPT.with_name("system-packages").read_text()))
    )
