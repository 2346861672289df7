"""The tests. The name of this file keeps them out of the checks, because they install about a gigabyte."""

import json
import signal
import ssl
import subprocess
import sys
from contextlib import closing
from importlib import import_module
from pathlib import Path

import pytest

from agent.jobspec.template import render
from tests.framework import certificates
from tests.plugins.attempts import finish
from tests.plugins.real_packages import online, online_host, outputs_of
from tests.plugins.sql_texts import HARD_TEXTS
from tests.warehouses.servers import BigQuery, ClickHouse, Snowflake, new_key, serving

NO_CLOUD = dict.fromkeys(("SNOWFLAKE_DISABLE_PLATFORM_DETECTION", "AWS_EC2_METADATA_DISABLED", "NO_GCE_CHECK"), "true")


@pytest.fixture
def sql(tmp_path):
    """Return a function that runs a query, and returns its output `rows`, or its log if it has failed.

    Its attributes `host`, `attempt` and `log` describe the newest attempt.
    """
    host = online_host(tmp_path)

    def run(query, port, files=None, **config):
        files, config = {"query.sql": query, **(files or {})}, online() | NO_CLOUD | config
        host.run("sql", files, **config | {"URL": "none://"})  # installs the driver, which then reaches only the mock
        proxies = dict.fromkeys(("http_proxy", "https_proxy"), f"http://127.0.0.1:{port}") | {"no_proxy": "127.0.0.1"}
        proxies |= {name.upper(): one for name, one in proxies.items()}
        run.attempt = host.start("sql", files, **config | proxies)
        code, log = finish(run.attempt)
        run.log = log
        return log if code else outputs_of(host)["rows"]

    run.host = host
    return run


def on_snowflake(sql, query, checks=None, **config):
    with serving(server := Snowflake()) as port:
        arguments = {"private_key_file": "key.p8", "host": "127.0.0.1", "port": port, "protocol": "http"}
        config["CONNECT_ARGS"] = json.dumps(arguments | {"platform_detection_timeout_seconds": 0})
        config |= {"URL": "snowflake://etl@localhost/shop", "PACKAGES": "snowflake-sqlalchemy"}
        return sql(query, port, {"key.p8": new_key(), **(checks or {})}, **config), server.committed


@pytest.mark.parametrize(
    ("query", "config", "result"),
    [
        ("BEGIN; CALL commits(); COMMIT", {}, (1, ["DELETE", "INSERT"])),
        ("CALL shop.etl.a(); CREATE TABLE t (a INT); EXECUTE IMMEDIATE $$ DELETE $$", {}, (1, ["INSERT", "DELETE"])),
        ("BEGIN; CALL a(); INSERT INTO t SELECT 500; COMMIT", {}, (500, ["INSERT", "INSERT"])),
        ("CALL hidden(); INSERT INTO t SELECT 0", {"TRANSACTION": "false"}, (0, ["INSERT", "INSERT"])),
        ("COPY INTO t FROM @stage", {}, (7, ["COPY"])),
    ],
)
def test_snowflake_commits_procedures_and_counts_written_rows(sql, query, config, result):
    assert on_snowflake(sql, query, **config) == result


@pytest.mark.parametrize(
    ("name", "place", "stays"),
    [
        ("a", "none.sql", []),
        ("fails", "query.sql", []),
        ("hidden", "query.sql", []),
        ("partly", "query.sql", ["INSERT"]),
    ],
)
def test_a_failure_on_snowflake_leaves_only_what_a_procedure_has_committed_once(sql, name, place, stays):
    log, committed = on_snowflake(sql, f"CALL {name}()", {"checks/none.sql": "SELECT 7"})
    assert (place in log.splitlines()[-1].partition(":")[0], committed) == (True, stays), log


def on_bigquery(sql, server, query, checks=None, tunnel=None, **config):
    """The key is made up, and its token comes from the mock. Without a tunnel, the driver's emulator mode is used."""
    with serving(server, tunnel=tunnel) as port:
        url = f"http://127.0.0.1:{port}"
        key = {"type": "service_account", "project_id": "shop", "client_email": "etl@example.com"}
        files = {"key.json": json.dumps(key | {"private_key": new_key(), "token_uri": f"{url}/token"})}
        config = {"URL": "bigquery://shop?credentials_path=key.json", "PACKAGES": "sqlalchemy-bigquery"} | config
        config |= dict.fromkeys(("GCE_METADATA_HOST", "GCE_METADATA_IP"), f"127.0.0.1:{port}")
        if tunnel is None:
            config["BIGQUERY_EMULATOR_HOST"] = url
        return sql(query, port, files | (checks or {}), **config)


ONE_COLUMN = {"schema": {"fields": [{"name": "a", "type": "STRING"}]}, "totalRows": "0"}


@pytest.mark.parametrize(("keeps", "more"), [("true", {}), ("", ONE_COLUMN)])
def test_bigquery_gets_a_doubled_percent_verbatim(sql, keeps, more):
    query, server = "INSERT INTO d.t SELECT '%', '%%name%%', '%%%', '%s %(a)s'", BigQuery(result=more)
    assert on_bigquery(sql, server, query, KEEP_PERCENT=keeps) == 500
    assert server.applied == [query]


def test_bigquery_gets_no_statement_if_a_doubled_percent_in_a_check_is_ambiguous(sql):
    server = BigQuery()
    log = on_bigquery(
        sql, server, "INSERT INTO d.t SELECT 1", checks={"checks/a.sql": "SELECT '%%'"}, KEEP_PERCENT="false"
    )
    assert ("checks/a.sql:1" in log, "KEEP_PERCENT" in log, server.applied) == (True, True, [])


LIMIT = "rateLimitExceeded"


@pytest.mark.parametrize(
    ("query", "faults", "applied", "succeeds", "said"),
    [
        ("INSERT", [("INSERT", LIMIT)], "INSERT", True, "resubmitting"),
        ("INSERT; CREATE", [("CREATE", LIMIT)], "INSERT", False, "may have taken effect"),
        ("DELETE; INSERT", [("INSERT", "backendError")], "DELETE", False, "may have taken effect"),
        ("INSERT; CREATE", [LIMIT, "lost"], "INSERT CREATE", True, ""),
        ("INSERT", ["accessDenied"], "", False, "accessDenied"),
        ("INSERT; CREATE", [("CREATE", "accessDenied")], "INSERT", False, "accessDenied"),
    ],
)
def test_bigquery_repeats_only_what_is_safe(sql, query, faults, applied, succeeds, said):
    server = BigQuery(*faults)
    result = on_bigquery(sql, server, query)
    assert (server.applied, result == 500, server.faults) == (applied.split(), succeeds, []), sql.log
    assert said in sql.log
    assert "Storage" not in sql.log


@pytest.mark.parametrize("faults", [(), ("lost",)])
def test_a_stop_cancels_the_bigquery_job_without_listing_jobs(sql, faults):
    server = BigQuery(*faults, on_poll=lambda: sql.attempt.send_signal(signal.SIGTERM))
    log = on_bigquery(sql, server, "DELETE FROM d.t WHERE true")
    assert (len(server.jobs), server.cancelled) == (1, list(server.jobs)), log


def test_bigquery_reports_the_columns_of_a_table_in_a_hyphenated_project(sql):
    server = BigQuery(result=ONE_COLUMN)
    on_bigquery(sql, server, "INSERT", TABLE="my-shop.d.t", JOB_DESTINATION="sql://p/my-shop.d.t")
    assert server.applied == ["INSERT", "SELECT * FROM `my-shop.d.t` WHERE 1 = 0"]
    assert outputs_of(sql.host)["tables"]["sql://p/my-shop.d.t"]["columns"] == [{"name": "a", "type": ""}]


def test_a_bigquery_check_does_not_use_the_storage_api_even_if_its_client_is_installed(sql, tmp_path):
    """The emulator mode would disable that client, so the mock answers for the real host name, as the task's proxy."""
    certificate, key = certificates.make(tmp_path, host="bigquery.googleapis.com")
    (tls := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(certificate, key)
    addresses = set()

    def tunnel(address):
        addresses.add(address)
        return tls if address == "bigquery.googleapis.com:443" else None

    checks = {"checks/ids.sql": "SELECT a FROM d.t WHERE a IS NULL"}
    config = {"PACKAGES": "sqlalchemy-bigquery[bqstorage]", "REQUESTS_CA_BUNDLE": str(certificate)}
    assert on_bigquery(sql, BigQuery(result=ONE_COLUMN), "INSERT", checks, tunnel, **config) == 500
    assert addresses == {"bigquery.googleapis.com:443"}


@pytest.fixture(scope="module")
def clickhouse(tmp_path_factory):
    folder, uv = Path(sys.prefix, "chdb"), Path(sys.executable).with_name("uv")
    subprocess.run([uv, "pip", "install", "--python", sys.executable, "--target", folder, "chdb-core"], check=True)
    sys.path.append(str(folder))
    with closing(import_module("chdb.session").Session(str(tmp_path_factory.mktemp("engine")))) as engine:
        yield ClickHouse(engine)


@pytest.mark.parametrize(
    ("scheme", "package", "rows"),
    [("clickhousedb", "clickhouse-connect", len(HARD_TEXTS)), ("clickhouse+http", "clickhouse-sqlalchemy", 0)],
)
def test_clickhouse_gets_texts_unchanged_and_a_failed_update_fails_its_task(sql, clickhouse, scheme, package, rows):
    clickhouse.ask("CREATE OR REPLACE TABLE notes (note String, cents Int32) ENGINE MergeTree ORDER BY note")
    query = render("INSERT INTO notes SELECT arrayJoin([{{ sqlQuote .texts }}]), 0", {"texts": HARD_TEXTS})
    with serving(clickhouse) as port:
        config = {"URL": f"{scheme}://default:@127.0.0.1:{port}/default?compress=false", "PACKAGES": package}
        query += "; ALTER TABLE notes UPDATE cents = 5 + length('%%') WHERE 1"
        assert sql(query, port, **config) == rows
        assert json.loads(clickhouse.ask("SELECT * FROM notes"))["data"] == [[one, 7] for one in sorted(HARD_TEXTS)]
        assert "Cannot parse" in sql("ALTER TABLE notes UPDATE cents = toInt32(note) WHERE 1", port, **config)


def test_trino_counts_written_rows(sql):
    def respond(_request, _body):
        column = {"name": "rows", "type": "bigint", "typeSignature": {"rawType": "bigint", "arguments": []}}
        result = {"columns": [column], "data": [[500]], "updateType": "INSERT", "updateCount": 500}
        return 200, {"id": "1", "infoUri": "", "stats": {}, **result}, {}

    with serving(respond) as port:
        assert sql("INSERT INTO t SELECT 1", port, URL=f"trino://etl@127.0.0.1:{port}/shop", PACKAGES="trino") == 500


def test_a_service_principal_of_databricks_sends_its_token(sql, tmp_path):
    key, certificate, tokens = tmp_path / "key.pem", tmp_path / "certificate.pem", []
    key.write_text(new_key())
    names = ("-subj", "/CN=mock", "-addext", "subjectAltName=IP:127.0.0.1")
    subprocess.run(["openssl", "req", "-x509", "-key", key, "-out", certificate, *names], check=True)
    (tls := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(certificate, key)

    def respond(request, _body):
        if request.path.endswith("databricks-config"):
            return 200, {"oidc_endpoint": f"https://{host}/oidc"}, {}
        if request.path.endswith("oauth-authorization-server"):
            return 200, dict.fromkeys(("authorization_endpoint", "token_endpoint"), f"https://{host}/token"), {}
        if request.path == "/token":
            return 200, {"access_token": "granted", "token_type": "Bearer", "expires_in": 3600}, {}
        if request.path == "/sql":
            tokens.append(request.headers["Authorization"])
        return 403, {}, {}

    with serving(respond, tls) as port:
        host = f"127.0.0.1:{port}"
        arguments = {"oauth_client_id": "etl", "oauth_client_secret": "hidden-text", "server_hostname": host}
        arguments |= {"_connection_uri": f"https://{host}/sql", "_tls_trusted_ca_file": str(certificate)}
        config = {"URL": f"databricks://{host}?http_path=/sql", "PACKAGES": "databricks-sqlalchemy databricks-sdk"}
        config["CONNECT_ARGS"] = json.dumps(arguments | {"enable_telemetry": False})
        log = sql("SELECT 1", port, REQUESTS_CA_BUNDLE=str(certificate), **config)
    assert ({*tokens}, "hidden-text" in log) == ({"Bearer granted"}, False), log
