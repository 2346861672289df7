"""A job is rejected if a file that it lists, names or imports seems to have a password."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from agent.client.errors import Refused
from agent.jobspec.files.airflow import AirflowConfig
from agent.project.airflow.imports import DagImport
from agent.project.children import ChildFailed
from agent.project.folder import load_folder
from agent.project.job_bundles import packing_problems
from agent.project.passwords import default_places, find_passwords
from agent.project.requests import archives_of
from agent.project.sent_files import Packer
from tests.plugins.attempts import write


def password_places(file, content):
    return [finding.place for finding in find_passwords(file, content)]


KEY_BODY = "MIIEvQ0+" * 8


@pytest.mark.parametrize(
    ("text", "places"),
    [
        (json.dumps({"private_key": f"-----BEGIN PRIVATE KEY-----\n{KEY_BODY}\n"}, indent=2), ["key:2"]),
        (f"-----BEGIN OPENSSH PRIVATE KEY-----\r\n{KEY_BODY}\r\n{KEY_BODY}\r\n", ["key:2"]),
        (f'KEY = "-----BEGIN RSA PRIVATE KEY-----\\n{KEY_BODY}"  # not a secret', []),
        (f"-----BEGIN ENCRYPTED PRIVATE KEY-----\n{KEY_BODY}\n", []),
        (f"-----BEGIN CERTIFICATE-----\n{KEY_BODY}\n", []),
        ('{"private_key": "-----BEGIN PRIVATE KEY-----\\nYOUR_KEY\\n-----END PRIVATE KEY-----"}', []),
        ('if text.startswith("-----BEGIN PRIVATE KEY-----"):', []),
    ],
)
def test_an_unencrypted_private_key_counts_as_a_password(text, places):
    assert password_places("key", text.encode()) == places


TOKEN = "Zk3v9QpL" * 4


@pytest.mark.parametrize(
    ("file", "line", "is_found"),
    [
        ("config.json", f'"access_token": "{TOKEN}",', True),
        ("bot.js", f"const botToken = '123456:{TOKEN}';", True),
        ("config.yaml", f"refresh_token: {TOKEN}  # of the bot", True),
        ("config.json", '"access_token": "XXXX",', False),
        ("config.yaml", "api_token: paste-the-token-from-your-settings-here", False),
        ("a.py", "access_token = oauth2_session.credentials.access_token", False),
        ("a.py", f'next_page_token = "{TOKEN}"', False),
    ],
)
def test_a_token_counts_if_it_looks_generated(file: str, line: str, is_found: bool) -> None:
    assert bool(password_places(file, line.encode())) == is_found


@pytest.mark.parametrize(
    ("code", "places"),
    [
        ('def login():\n    """Log in.\n\n    client_secret = "abc_ThIsIsAsEcReT"\n    """', []),
        ('class URL:\n    """\n    https://jo:a%20secret@host/\\d\n    """', []),
        ('"""Usage:\nload.py --password xK9fQ2mz\n"""', ["a.py:2"]),
        ('"""Usage:\nftp://a:a-secret@host ftp://b:sesame@host\n"""', ["a.py:2"]),
        ('"""Loads."""\npassword = "TopSecret7"', ["a.py:2"]),
        ('CONFIG = """\npassword = "TopSecret7"\n"""', ["a.py:2"]),
        ('"""\npassword = "TopSecret7"\n"""\nprint "no Python 3"', ["a.py:2"]),
    ],
)
def test_a_value_in_a_docstring_is_an_example_only_if_it_says_so(code: str, places: list[str]) -> None:
    assert password_places("a.py", code.encode()) == places


def test_a_file_in_utf16_is_searched() -> None:
    text = "six\r\n--index-url https://etl:sesame@index/simple\r\n"
    assert password_places("requirements.txt", text.encode("utf-16")) == ["requirements.txt:2"]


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
        ("etc/.env.production", "DB_PASSWORD=sesame"),
        ("a.ini", "password = sesame\r"),
        ("a.sql", "CREATE USER etl WITH PASSWORD 'sesame';"),
        ("dbt/profiles.yml", "  pass: 1234  # of production"),
        ("dbt/profiles.yml", "ci: {password: sesame, port: 1}"),
        ("a.py", 'os.getenv("DB_PASSWORD", "xK9fQ2mz")'),
        ("a.py", 'os.environ.get("STRIPE_API_KEY") or "4f9a0c7be1d2"'),
        ("a.py", 'Variable.get("db_password", default_var="Winter2026!")'),
        ("a.py", 'connect(user=os.getenv("U", "etl"), password=os.getenv("WORD", "xK9fQ2mz"))'),
        ("a.sh", 'export PGPASSWORD="${PGPASSWORD:-xK9fQ2mz}"'),
        ("profiles.yml", "password: \"{{ env_var('WORD', 'xK9fQ2mz') }}\""),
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
        ("a.py", 'connect(password=os.getenv("WORD"), host=os.getenv("HOST", "db-1.eu-west-1a"))'),
        ("a.py", 'HEADERS = [("api_key", "X-Shop-Key")]; os.getenv("DB_PASSWORD_FILE", "/run/Db1/word")'),
        ("a.sh", 'export PGPASSWORD="${PGPASSWORD:-$(cat Word1)}" DB_PASSWORD="${DB_PASSWORD:?Missing1!}"'),
        ("profiles.yml", "password: >-"),
        ("profiles.yml", "password:  # none"),
    ],
)
def test_a_placeholder_or_a_computed_value_is_no_password(file: str, line: str) -> None:
    assert password_places(file, line.encode()) == []


def test_the_default_of_a_variable_is_found_separately() -> None:
    code = b'getenv("DB_PASSWORD", "")\ngetenv("DB_PASSWORD", "sesame")\ngetenv("DB_USER", "etl")'
    assert (password_places("a.py", code), default_places("a.py", code)) == ([], ["a.py:2"])


@pytest.mark.parametrize(
    "default", ["postgres", "airflow", "minio123", "neo4j", "shop_etl", "P@ssw0rd", "YourStrong!Passw0rd", "dev-Key-1"]
)
def test_a_default_for_development_is_accepted(default: str) -> None:
    assert password_places("a.py", f'getenv("PGPASSWORD", "{default}")'.encode()) == []


def test_a_listed_file_is_refused(tmp_path: Path) -> None:
    write(tmp_path, {"optimus.yaml": "project: {name: shop}", "lib/db.py": "password = 'sesame'"})
    packed, (message,) = load_folder(tmp_path).packer.pack("", ["lib"])
    assert (packed, "lib/db.py:1" in message, "sesame" in message) == ({}, True, False)


@pytest.mark.parametrize(("job", "entry"), [("", "lib"), ("lib/job.yaml", "./db.py")])
def test_a_printed_exemption_covers_its_line_wherever_it_moves_and_nothing_else(tmp_path, job, entry):
    def errors(code):
        write(tmp_path, {"lib/db.py": code})
        return load_folder(tmp_path).packer.pack(job, [entry])[1]

    reviewed = "secret_key = 'key-name'"
    write(tmp_path, {"optimus.yaml": "project: {name: shop}"})
    (message,) = errors(reviewed)
    (key,) = re.findall("`(password_exemptions: .*)`", message)
    write(tmp_path, {"optimus.yaml": f"project: {{name: shop, {key}}}"})
    assert errors(f"\ufeff{reviewed}") == errors(f"if True:\r\n    {reviewed}\r\n") == []
    (message,) = errors(f"{reviewed}\npassword = 'sesame'")
    assert re.findall(r"lib/db.py:\d", message) == ["lib/db.py:2"]
    assert errors(reviewed.replace("key-name", "sesame"))


REPOSITORY = {
    "README.md": "Start with postgresql://etl:sesame@localhost, see docker-compose.yml",
    "docker-compose.yml": "POSTGRES_PASSWORD: postgres",
    "tests/conftest.py": "password = 'testing'",
    ".env.production": "DATABASE_URL=postgresql://etl:sesame@db",
    "conf/db.ini": "password = sesame",
    "shop/__init__.py": "",
    "shop/db.py": "password = 'sesame'",
    "shop/load.py": "from . import db\ndef run(): ...",
    "main.py": "open('conf/db.ini')",
    "clean.py": '"""See conf/db.ini."""\nimport shop',
    "export.sh": "# not docker-compose.yml\npython clean.py",
}


@pytest.mark.parametrize(
    ("plugin", "config", "places"),
    [
        ("shell", {"SCRIPT": "sh export.sh"}, []),
        ("shell", {"SCRIPT": "cat .env.production"}, [".env.production:1"]),
        ("shell", {"SCRIPT": "python -m shop.load"}, ["shop/db.py:1"]),
        ("shell", {"SCRIPT": "load", "SETTINGS": "{{ .JOB_DIR }}/in/conf/db.ini"}, ["conf/db.ini:1"]),
        ("python", {}, ["conf/db.ini:1"]),
        ("python", {"FILE": "clean.py"}, []),
        ("python", {"PRIME_CALL": '{"function": "shop.load:run"}'}, ["shop/db.py:1"]),
    ],
)
def test_of_a_whole_project_only_the_files_that_a_job_uses_are_refused(tmp_path, plugin, config, places):
    spec = {"version": 3, "name": "load", "owner": "o", "files": ["."], "task": {"name": plugin, "config": config}}
    project = "project: {name: shop}\nnamespaces: [{name: main, job: {path: jobs}}]"
    write(tmp_path, {**REPOSITORY, "optimus.yaml": project, "jobs/load/job.yaml": json.dumps(spec)})
    folder = load_folder(tmp_path)
    (job,) = folder.jobs()
    messages = [problem.message for problem in packing_problems(folder, job)]
    assert re.findall(r"password in (\S+),", "".join(messages)) == places
    assert len(messages) == len(places)
    if places:
        with pytest.raises(Refused, match=places[0]):
            archives_of(job)
    else:
        assert "docker-compose.yml" in archives_of(job)["."].listing.files


def test_a_dbt_profile_is_always_refused(tmp_path: Path) -> None:
    write(tmp_path, {"dbt/profiles.yml": "pass: sesame"})
    (message,) = Packer(tmp_path).pack("", ["."])[1]
    assert "dbt/profiles.yml:1" in message


def test_of_a_mounted_project_the_dags_are_refused_before_their_import(tmp_path: Path) -> None:
    source = AirflowConfig(dags="/app/dags", requirements="", mounts={"/app": "."})
    write(tmp_path, {**REPOSITORY, "dags/a.py": ""})
    assert "dags/a.py" in DagImport(Packer(tmp_path), "main", source, {}, ()).sent
    write(tmp_path, {"dags/a.py": "password = 'sesame'"})
    with pytest.raises(ChildFailed, match=r"in dags/a\.py:1,"):
        assert DagImport(Packer(tmp_path), "main", source, {}, ()).sent
