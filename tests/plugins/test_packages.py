"""What the name of an environment depends on: all that can change its packages, and nothing else."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.plugins.programs import uv_settings
from agent.plugins.programs.packages import request_of
from tests.plugins.attempts import write
from tests.plugins.real_packages import online, online_host

PROJECT = '[project]\nname = "etl"\n'
OF_PROJECT = {"REQUIREMENTS": "pyproject.toml"}
WORKSPACE = '[tool.uv.workspace]\nmembers = ["app", "libs/*"]\n'


def key(root: Path, attempt: str, files: dict[str, str], settings: dict[str, str]) -> str:
    """Return the name of the environment for an attempt in a folder of its own."""
    inputs = root / f"attempt {attempt}" / "in"
    write(inputs, {"main.py": "", **files})
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(inputs)
        variables = {"XDG_CONFIG_HOME": str(root / "config"), **settings}
        return request_of(variables, settings.get("PACKAGES", "tiny").split(), Path("main.py")).key


@pytest.mark.parametrize(
    ("files", "settings", "changed"),
    [
        ({}, {}, "uv.toml"),
        ({}, {}, "../../uv.toml"),
        ({}, {}, "../../config/uv/uv.toml"),
        ({}, {"UV_CONFIG_FILE": "other.toml"}, "other.toml"),
        ({}, {"UV_BUILD_CONSTRAINT": "../../pins.txt"}, "../../pins.txt"),
        ({}, {"PACKAGES": "tiny --overrides pins"}, "pins"),
        ({}, {"PACKAGES": "--group load"}, "pyproject.toml"),
        ({"uv.toml": 'find-links = ["first", "second"]'}, {}, "second/a.whl"),
        ({"r": "a @ file:///${PROJECT_ROOT}/a"}, {"REQUIREMENTS": "r"}, "a/a.py"),
        ({"r": "-r ${NAME}"}, {"REQUIREMENTS": "r", "NAME": "pins"}, "pins"),
        ({"r": "./a", "a/pyproject.toml": 'b = {path = "../b"}'}, {"REQUIREMENTS": "r"}, "b/b.py"),
        ({"main.py": '# /// script\n# tool.uv.sources.a = {path = "."}\n# ///'}, {}, "a.py"),
        ({"setup.cfg": ""}, {"REQUIREMENTS": "setup.cfg"}, "pins"),
        ({"pyproject.toml": f'{PROJECT}dynamic = [\n"version",\n"dependencies"]'}, OF_PROJECT, "pins"),
        ({"pyproject.toml": f'{PROJECT}dependencies = ["a @ file:./a"]'}, OF_PROJECT, "a/a.py"),
        ({"pyproject.toml": PROJECT + WORKSPACE}, OF_PROJECT, "libs/a/a.py"),
        (
            {"pyproject.toml": WORKSPACE, "app/pyproject.toml": PROJECT},
            {"REQUIREMENTS": "app/pyproject.toml"},
            "uv.lock",
        ),
    ],
)
def test_each_file_that_uv_reads_counts(
    tmp_path: Path, files: dict[str, str], settings: dict[str, str], changed: str
) -> None:
    first, same, other = (
        key(tmp_path, attempt, {**files, changed: text}, settings) for attempt, text in ("a1", "b1", "c2")
    )
    assert first == same != other


def test_the_code_of_a_project_that_is_not_installed_does_not_count(tmp_path: Path) -> None:
    project = f'{PROJECT}dynamic = ["version"]\n[tool.uv]\n[tool.hatch.build]\npackages = ["src/etl"]\n'
    files = {"pyproject.toml": project, "uv.lock": 'source = { editable = "." }'}
    assert len({key(tmp_path, text, {**files, "src/etl/a.py": text}, OF_PROJECT) for text in "ab"}) == 1


@pytest.mark.parametrize(
    ("name", "counts"),
    [
        *((name, True) for name in ("UV_NO_BINARY", "UV_NO_SOURCES", "UV_OF_A_LATER_VERSION", "PIN")),
        *((name, False) for name in ("UV_OFFLINE", "UV_INDEX_OURS_PASSWORD", "UV_HTTP_TIMEOUT", "DSTART")),
    ],
)
def test_a_variable_counts_if_it_can_change_the_packages(tmp_path: Path, name: str, counts: bool) -> None:
    files = {"r": "-r pins", "pins": "tiny==${PIN}"}
    first, second = (key(tmp_path, value, files, {"REQUIREMENTS": "r", name: value}) for value in "12")
    assert (first != second) == counts


def test_uv_trusts_the_certificates_of_a_host_that_has_some(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def setting(**given: str) -> str | None:
        return uv_settings.build_variables(given, tmp_path, tmp_path, locked=False).get("UV_SYSTEM_CERTS")

    monkeypatch.setattr(uv_settings, "SYSTEM_CERTIFICATES", [str(tmp_path / "roots.pem")])
    assert setting() is None
    write(tmp_path, {"roots.pem": ""})
    assert (setting(), setting(UV_SYSTEM_CERTS="0"), setting(UV_NATIVE_TLS="0")) == ("1", "0", None)


@pytest.mark.parametrize(
    ("version", "pin", "python"),
    [
        ((3, 14), "==1.10.23", ">=3.10,<3.14"),
        ((3, 14), ">=1.10,<1.12", ">=3.10,<3.14"),
        ((3, 14), "~=1.9.0", ">=3.10,<3.14"),
        ((3, 14), "~=1.9", ""),
        ((3, 14), "==1.12.0", ""),
        ((3, 13), "==1.10.23", ""),
    ],
)
def test_dbt_gets_a_python_on_which_it_runs(version, pin, python, tmp_path):
    packages = ["dbt-duckdb==1.9.0", f"dbt-core{pin}"]
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path)
        patch.setattr("sys.version_info", version)
        assert request_of({}, packages, None).python == python
        assert request_of({"PYTHON": "3.15"}, packages, None).python == "3.15"


@pytest.mark.parametrize(
    ("file", "text", "python"),
    [
        ("requirements.txt", "pandas\napache-airflow[postgres]==2.11.2", ">=3.10,<3.13"),
        ("requirements.txt", "apache-airflow>=2.10,<3", ">=3.10,<3.13"),
        ("requirements.txt", "apache-airflow>=3,<3.4", ">=3.10,<3.15"),
        ("requirements.txt", "apache-airflow-client==2.10.0", ""),
        ("requirements.txt", "dbt-core==1.10.23", ">=3.10,<3.14"),
        ("pyproject.toml", '[project]\nrequires-python = ">=3.11"\ndependencies = ["apache-airflow"]', ">=3.11,<3.15"),
    ],
)
def test_a_file_of_packages_gets_a_python_that_airflow_and_dbt_support(file, text, python, tmp_path, monkeypatch):
    write(tmp_path, {file: text})
    monkeypatch.chdir(tmp_path)
    assert request_of({"REQUIREMENTS": file}, (), None).python == python


@pytest.mark.system
def test_a_local_package_is_built_from_its_sources_and_the_task_still_gets_its_build_folder(tmp_path):
    files = {
        "requirements.txt": "./billing",
        "billing/pyproject.toml": '[project]\nname = "billing"\nversion = "1"',
        "billing/billing/__init__.py": "RATE = 20",
        "billing/build/lib/billing/__init__.py": "RATE = 19",  # written later, so setuptools would keep it
        "billing/build/lib/billing/removed.py": "",
        "billing/build/lib/de.txt": "7",  # from a generator
        "billing/setup.py": """import glob, shutil, setuptools
for file in glob.glob("build/lib/*.txt"):
    shutil.copy(file, "billing")
setuptools.setup(packages=["billing"], package_data={"billing": ["*.txt"]})
""",
        "main.py": """import billing, os
assert "de.txt" in os.listdir(billing.__path__[0])
print("got", billing.RATE, "removed.py" in os.listdir(billing.__path__[0]), end=" ")
print(*sorted(os.listdir("billing/build/lib/billing")))
""",
    }
    code, output = online_host(tmp_path).run("python", files, REQUIREMENTS="requirements.txt", **online())
    assert (code, "got 20 False __init__.py removed.py" in output) == (0, True), output


HATCH = '[build-system]\nrequires = [\n  "hatchling",\n  "setuptools-scm",\n]\nbuild-backend = "hatchling.build"\n'
WRAPPER = '[build-system]\r\nrequires = ["setuptools>=70"]\r\nbuild-backend = "backend"\r\n'


@pytest.mark.parametrize(
    ("project", "files", "hidden"),
    [
        ("", "tax/__init__.py build/lib/tax/__init__.py", "lib/tax"),
        ("", "src/tax/__init__.py build/lib/tax/__init__.py build/lib/old.py build/lib/de.txt", "lib/old.py lib/tax"),
        ("", "code/rates.py sql/a.sql build/lib/tax/rates.py build/lib/sql/a.sql", "lib/sql lib/tax"),
        ("", "fast.c build/lib.linux-x86_64-cpython-312/fast.so build/lib.a", "lib.linux-x86_64-cpython-312"),
        ("", "tax/__init__.py tax/de.txt build/lib/de.txt build/lib/tax/native.so", ""),
        ("", "tax/__init__.py build/lib/generated/__init__.py", ""),
        (HATCH, "tax/__init__.py build/lib/tax/__init__.py", ""),
        (WRAPPER, "tax/__init__.py build/lib/tax/__init__.py", "lib/tax"),
    ],
)
def test_only_the_copies_of_setuptools_are_hidden_from_a_build(project, files, hidden, tmp_path, monkeypatch):
    write(tmp_path / "local", {"pyproject.toml": project, **dict.fromkeys(files.split(), "")})
    monkeypatch.chdir(tmp_path)
    leftovers = request_of({}, ["./local"], None).leftovers
    assert [str(path.relative_to("local/build")) for path in leftovers] == hidden.split()
