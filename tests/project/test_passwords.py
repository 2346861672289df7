"""With `project.check_passwords`, no file that seems to have a password is sent."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from agent.project.folder import load_folder
from agent.project.passwords import default_places, find_passwords
from tests.plugins.attempts import write


def password_places(file, content):
    return [finding.place for finding in find_passwords(file, content)]


@pytest.mark.parametrize(
    ("file", "line"),
    [
        ("a.py", 'create_engine("postgresql+psycopg2://etl:sesame@db/shop")'),
        ("a.py", 'f"redis://:sesame@{host}"'),
        ("a.py", "connect(user='etl', password='sesame')"),
        ("a.py", '# DB_PASSWORD: str = "sesame"'),
        ("a.py", 'connect("host=db user=etl password=sesame")'),
        ("a.json", '{"aws_secret_access_key": "sesame"}'),
        ("a.sh", "PGPASSWORD=sesame psql"),
        ("a.sh", "airflow connections add a --conn-password sesame --conn-host db"),
        ("a.ini", "password = sesame\r"),
        ("a.sql", "CREATE USER etl WITH PASSWORD 'sesame';"),
        ("dbt/profiles.yml", "  pass: 1234  # of production"),
        ("dbt/profiles.yml", "ci: {password: sesame, port: 1}"),
    ],
)
def test_a_password_is_found_with_its_line(file: str, line: str) -> None:
    assert password_places(file, f"\n{line}\n".encode()) == [f"{file}:2"]


@pytest.mark.parametrize(
    ("file", "line"),
    [
        ("a.py", 'f"postgresql://{user}:{quote(password)}@db" "mysql://%s:%s@db" "ssh://git@host:22/a"'),
        ("a.py", "f\"postgresql://{c['user']}:{c['password']}@db\""),
        ("a.py", 'connect(password=login.password, api_key=os.environ["KEY"], passwd="")'),
        ("a.py", '"user=etl password="+word+" port=1"'),
        ("a.py", '{"DBT_PASSWORD": "{{conn.shop.password}}", "password": "SHOP_PASSWORD"}'),
        ("a.py", 'password = "sesame"  # not a secret'),
        ("a.md", "postgresql://user:password@host mysql://me:<password>@db api_key='your-key-here'"),
        ("a.sh", "export PGPASSWORD=$WORD"),
        ("a.yml", "description: password: the hash of it"),
        ("a.csv", "ftp://a:sesame@host"),
        ("profiles.yml", "password: \"{{ env_var('WORD', 'dbt') }}\""),
        ("profiles.yml", "password: >-"),
        ("profiles.yml", "password:  # none"),
    ],
)
def test_a_placeholder_or_a_computed_value_is_no_password(file: str, line: str) -> None:
    assert password_places(file, line.encode()) == []


def test_the_default_of_a_variable_is_found_separately() -> None:
    code = b'getenv("DB_PASSWORD", "")\ngetenv("DB_PASSWORD", "sesame")\ngetenv("DB_USER", "etl")'
    assert (password_places("a.py", code), default_places("a.py", code)) == ([], ["a.py:2"])


def test_only_a_project_with_the_key_refuses_the_file(tmp_path: Path) -> None:
    write(tmp_path, {"optimus.yaml": "project: {name: shop}", "lib/db.py": "password = 'sesame'"})
    assert list(load_folder(tmp_path).packer.pack("", ["lib"])[0]) == ["lib"]
    write(tmp_path, {"optimus.yaml": "project: {name: shop, check_passwords: true}"})
    packed, (message,) = load_folder(tmp_path).packer.pack("", ["lib"])
    assert (packed, "lib/db.py:1" in message, "sesame" in message) == ({}, True, False)


@pytest.mark.parametrize(("job", "entry"), [("", "lib"), ("lib/job.yaml", "./db.py")])
def test_a_printed_exemption_covers_its_line_wherever_it_moves_and_nothing_else(tmp_path, job, entry):
    def errors(code):
        write(tmp_path, {"lib/db.py": code})
        return load_folder(tmp_path).packer.pack(job, [entry])[1]

    reviewed = "secret_key = 'key-name'"
    write(tmp_path, {"optimus.yaml": "project: {name: shop, check_passwords: true}"})
    (message,) = errors(reviewed)
    (key,) = re.findall("`(password_exemptions: .*)`", message)
    write(tmp_path, {"optimus.yaml": f"project: {{name: shop, check_passwords: true, {key}}}"})
    assert errors(f"\ufeff{reviewed}") == errors(f"if True:\r\n    {reviewed}\r\n") == []
    (message,) = errors(f"{reviewed}\npassword = 'sesame'")
    assert re.findall(r"lib/db.py:\d", message) == ["lib/db.py:2"]
    assert errors(reviewed.replace("key-name", "sesame"))
