"""`prime secret import` sets what a .env file has, or nothing, and never shows a value."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import yaml

from agent.project.airflow.secrets import read_export
from tests.cli.project import Prime, shell_job
from tests.cli.terminal import UNUSED_URL, prime


@pytest.mark.slow
def test_jobs_read_the_values_of_an_env_file(ask: Prime, folder: Path) -> None:
    (folder / ".env").write_text("# of the bank\nexport TOKEN=open\nPASSWORD=\"se $sam\"\n\nLINES='a\nb'\n")
    (folder / "jobs/greet/job.yaml").unlink()
    shell_job(folder, "check", 'echo "$WORDS" | tr a-z A-Z')
    file = folder / "jobs/check/job.yaml"
    words = "{{ .secret.TOKEN }} {{ .secret.PASSWORD }} {{ .secret.LINES }}"
    file.write_text(file.read_text().replace("{SCRIPT", f'{{WORDS: "{words}", SCRIPT'))
    done = ask("secret", "import")
    assert (done.code, done.out.endswith(": TOKEN, PASSWORD, LINES\n")) == (0, True), done.err
    assert ask("job", "apply").code == 0
    assert ask("job", "run", "check", "--wait").code == 0
    assert ask("run", "logs", "check").out == "OPEN SE $SAM A\nB\n"
    assert ask("secret", "import", "-", "--namespace", "sales", stdin="KEY=x\n").code == 0
    assert {"KEY", "TOKEN"} <= {row["name"] for row in ask("secret", "list", "-o", "json").json()["secrets"]}


@pytest.mark.parametrize(
    ("text", "line"),
    [("A=1\n\nsesame\n", 3), ("two words\n", 1), ("9A=sesame\n", 1), ("A=${B}\n", 1), ('A=1\nB="sesame\n', 2)],
)
def test_a_wrong_line_is_named_without_its_value_and_nothing_is_set(text: str, line: int) -> None:
    done = prime("secret", "import", "-", "--project", "shop", "--host", UNUSED_URL, stdin=text)
    assert (done.code, f":{line}: " in done.err, "sesame" in done.err) == (2, True, False), done.err


@pytest.mark.parametrize(("more", "code"), [((), 4), (("value",), 2)])
def test_a_value_in_the_name_is_neither_sent_nor_shown(more: tuple[str, ...], code: int) -> None:
    done = prime("secret", "set", "KEY=sesame", *more, "--project", "shop", "--host", UNUSED_URL, stdin="value")
    assert (done.code, "sesame" in done.out + done.err) == (code, False), done.err


@pytest.mark.slow
def test_a_task_gets_empty_values_and_a_failed_pipe_erases_nothing(ask: Prime, folder: Path) -> None:
    (folder / "jobs/greet/job.yaml").unlink()
    shell_job(folder, "check", 'echo "[$IMPORTED] [$NEW] [$CLEARED] [$KEPT]"')
    with (folder / "jobs/check/job.yaml").open("a") as file:
        file.write("\nsecrets: [IMPORTED, NEW, CLEARED, KEPT]\n")
    assert ask("secret", "import", "-", stdin="IMPORTED=\nCLEARED=a\nKEPT=b\n").code == 0
    assert ask("secret", "import", "-", "--skip-empty", stdin="KEPT=\n").code == 0
    assert [ask("secret", "set", name, stdin="").code for name in ("NEW", "KEPT")] == [0, 2]
    assert ask("secret", "set", "CLEARED", "--file", "/dev/null").code == 0
    assert ask("job", "apply").code == 0
    assert ask("job", "run", "check", "--wait").code == 0
    assert ask("run", "logs", "check").out == "[] [] [] [b]\n"


@pytest.mark.parametrize("encoding", ["utf-16", "cp1252"])
def test_a_file_in_another_encoding_is_named(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "shop.env").write_text("A=größe\n", encoding=encoding)
    done = prime("secret", "import", str(tmp_path / "shop.env"), "--project", "shop", "--host", UNUSED_URL)
    assert (done.code, "shop.env" in done.err, "base64" in done.err) == (2, True, False)


@pytest.mark.slow
def test_a_secret_whose_name_is_not_unicode_is_rejected(ask: Prime) -> None:
    done = ask("secret", "set", "\udce4", stdin="value")
    assert (done.code, "(invalid_name)" in done.err) == (4, True)


@pytest.mark.slow
def test_the_exports_of_airflow_become_its_variables_and_connections(ask: Prime, folder: Path) -> None:
    (folder / "connections.yaml").write_text("my-db:\n  conn_type: postgres\n  host: db\n  login: null\n  port: 5432\n")
    exported = {"plain": "a", "parsed": {"n": 1}, "told": {"value": 2, "description": "why"}, "empty": ""}
    assert ask("secret", "import", "connections.yaml").code == 0
    done = ask("secret", "import", "-", stdin=json.dumps(exported))
    assert done.code == 0, done.err
    (folder / "jobs/greet/job.yaml").unlink()
    shell_job(folder, "check", 'echo "$WORDS"')
    file, words = folder / "jobs/check/job.yaml", '{{ range withPrefix "AIRFLOW_" .secret }}{{ len . }} {{ end }}'
    file.write_text(file.read_text().replace("{SCRIPT", f"{{WORDS: '{words}', SCRIPT"))
    assert (done := ask("job", "apply")).code == 0, done.err
    assert ask("job", "run", "check", "--wait").code == 0
    values = ('{"conn_type": "postgres", "host": "db", "port": 5432}', "", '{"n": 1}', "a", "2")
    assert ask("run", "logs", "check").out.split() == [str(len(value)) for value in values]


@pytest.mark.parametrize("text", ['{"a-b": "sesame", "a.b": "sesame"}', '["sesame"]', '{"a": "sesame', "{}"])
def test_a_wrong_export_sets_nothing(text: str) -> None:
    done = prime("secret", "import", "-", "--project", "shop", "--host", UNUSED_URL, stdin=text)
    assert (done.code, "nothing was set" in done.err, "sesame" in done.err) == (2, True, False), done.err


def test_exported_pools_are_refused_with_their_lines_for_the_project() -> None:
    pools = {"db": {"slots": 3, "description": "", "include_deferred": False}, "a: b": {"slots": -1}}
    done = prime("secret", "import", "-", "--project", "shop", "--host", UNUSED_URL, stdin=json.dumps(pools))
    lines = "\n".join(line for line in done.err.splitlines() if "pool." in line)
    assert (done.code, yaml.safe_load(lines)) == (2, {"pool.db": 3, "pool.a: b": 999999999})


def test_the_settings_of_astronomer_have_connections_and_variables() -> None:
    text = """\
airflow:
  connections:
    - {conn_id: my-db, conn_type: postgres, conn_host: db, conn_port: 5432, conn_extra: {sslmode: require}}
    - {conn_id: api, conn_uri: "http://api"}
    - {conn_id: , conn_type: }
  pools: [{pool_name: db, pool_slot: 1}]
  variables: [{variable_name: size, variable_value: 10}, {variable_name: , variable_value: }]
"""
    secrets, errors, _notes = read_export(text)
    connection = {"conn_type": "postgres", "host": "db", "port": 5432, "extra": {"sslmode": "require"}}
    assert json.loads(secrets.pop("AIRFLOW_CONN_MY_DB")) == connection
    assert (secrets, errors) == ({"AIRFLOW_CONN_API": "http://api", "AIRFLOW_VAR_SIZE": "10"}, [])


@pytest.mark.parametrize("written", ["123456", "0123", "1.10", "NO", "true", "18:30", "2026-01-01"])
def test_a_password_or_a_variable_without_quotes_keeps_its_text(written: str) -> None:
    secrets, _errors, _notes = read_export(f"db:\n  conn_type: a\n  password: {written}")
    assert json.loads(secrets["AIRFLOW_CONN_DB"])["password"] == written
    assert read_export(f"a: {written}")[0] == {"AIRFLOW_VAR_A": written}


@pytest.mark.parametrize("line", ["\tb: sesame", "b: *sesame", "b: !sesame", "b: &sesame [*sesame]", "a: sesame"])
def test_broken_yaml_is_named_with_its_line_and_without_its_value(line: str) -> None:
    secrets, (error,), _notes = read_export(f"a: 1\n{line}")
    assert (secrets, error.startswith("line 2: "), "sesame" in error) == ({}, True, False)


def test_nested_aliases_are_refused() -> None:
    text = "a0: &a0 x\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(50))
    assert "aliases" in read_export(text)[1][0]
