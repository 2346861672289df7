"""The recipes are typed as they stand, and judged by the data that they leave."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator

import boto3
import psycopg
import pytest
import stripe
import urllib3

from agent.client.client import Client
from tests.e2e.documents.conftest import Agents
from tests.e2e.documents.reader import Shell, chapter, document, follow
from tests.e2e.ports import free_ports
from tests.framework.postgresql import NoDatabase, own_server, without_database
from tests.framework.s3 import s3
from tests.framework.waiting import until
from tests.plugins.real_packages import CACHE

pytestmark = [pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def database() -> Iterator[str]:
    try:
        with own_server() as server:
            yield server.url
    except NoDatabase as reason:
        without_database(reason)


@pytest.fixture
def reader(empty: Shell, database: str) -> Shell:
    export(empty, DATABASE_URL=database)
    return empty


def export(shell: Shell, **variables: str) -> None:
    shell.run("export " + shlex.join(f"{name}={value}" for name, value in variables.items()))


def rows(database: str, query: str) -> list[tuple[object, ...]]:
    with psycopg.connect(database) as connection:
        return sorted(connection.execute(query))


def test_a_paged_api_is_loaded_once_and_a_cursor_continues_after_a_failure(reader: Shell, database: str) -> None:
    paged, cursor = free_ports(2)
    page = on_request("docs/recipes/api-to-postgresql.md")
    follow(page.replace("8898", str(paged)).replace("8897", str(cursor)), reader)
    expected = [(day * 10 + n, 100 * (n + 1)) for day in (20260301, 20260302, 20260303) for n in range(5)]
    assert rows(database, "SELECT id, cents FROM orders") == expected
    assert rows(database, "SELECT * FROM tickets") == [(1, "closed"), (2, "open")]


def test_each_file_of_a_bucket_is_loaded_once_and_a_bad_one_not_by_half(reader: Shell, database: str, tmp_path) -> None:
    with s3(free_ports(1)[0], tmp_path) as server:
        bucket = server.files()
        bucket.mkdir("partner-drop")
        bucket.pipe({"partner-drop/sales/a b.csv": b"product,cents\r\ntea,350\r\n", "partner-drop/sales/x.txt": b"x"})
        bucket.pipe("partner-drop/sales/b.csv", 'product,cents\n"café, large",420\ntea,350\n'.encode())
        bucket.pipe("partner-drop/sales/bad.csv", b"product,cents\nmate,1\nmate,much\n")
        export(reader, **server.environment)
        follow(chapter(document("docs/recipes/files.md"), "In S3"), reader)
        until(lambda: "much" in reader.run("prime problems")[1], "the bad file is a problem")
        loaded = [("café, large", 420), ("tea", 350), ("tea", 350)]
        until(lambda: rows(database, "SELECT product, cents FROM sales") == loaded, "the other files are loaded")
        reader.run("prime job delete sales; prime run cancel sales--watch")


def test_frames_pass_between_jobs(empty: Shell) -> None:
    export(empty, UV_CACHE_DIR=str(CACHE / "uv-of-the-reader"), PYTEST_ADDOPTS="")  # those of scripts/check
    follow(document("docs/recipes/data-frames.md"), empty)


def test_a_late_row_reaches_the_report_and_repeats_no_mail(empty: Shell, tmp_path) -> None:
    follow(document("docs/recipes/late-rows.md").replace("/tmp/shop", str(tmp_path / "data")), empty)


def test_an_event_of_stripe_becomes_one_row(agents: Agents, reader: Shell, database: str) -> None:
    follow(document("docs/recipes/stripe-webhook.md").replace("localhost:9100", agents.address), reader)
    body = reader.run('printf %s "$BODY"')[1].replace("evt_1", "evt_2")  # the same payment in another event
    now = reader.run("printf %s $NOW")[1]
    signature = stripe.WebhookSignature._compute_signature(f"{now}.{body}", "whsec_only_for_this_trial")
    url = f"http://{agents.address}/api/v1/projects/billing/jobs/payment/webhook"
    response = urllib3.request("POST", url, body=body, headers={"Stripe-Signature": f"t={now},v1={signature}"})
    assert reader.run(f"prime run wait {response.json()['run_id']}")[0] == 0
    assert rows(database, "SELECT * FROM payments") == [("pi_1", 1900, "eur")]


def on_request(page: str) -> str:
    """Return a page whose job has no schedule, so that only the test starts runs."""
    return document(page).replace('cron="*/5 * * * *", start="2026-01-01", ', "")


@pytest.mark.walk
def test_files_are_loaded_whatever_their_names_and_times(reader: Shell, database: str, tmp_path) -> None:
    inbox = tmp_path / "inbox"
    follow(chapter(document("docs/recipes/files.md"), "In a folder").replace("/tmp/inbox", str(inbox)), reader)
    (inbox / "a ü.csv").write_bytes(b"\xef\xbb\xbfproduct,cents\r\nmate,5\r\n")
    os.utime(inbox / "a ü.csv", (0, 0))
    (inbox / "bad.csv").write_text("product,cents\nmilk,1\nmilk,much\n")
    (inbox / "drinks.csv").write_text("product,cents\ntea,380\n")
    until(lambda: "much" in reader.run("prime problems")[1], "the bad file is a problem")
    loaded = [("mate", 5), ("tea", 380)]
    until(lambda: rows(database, "SELECT product, cents FROM prices") == loaded, "the other files are loaded")
    reader.run("prime job delete prices; prime run cancel prices--watch")


@pytest.mark.walk
def test_dlt_loads_each_day_of_a_backfill_once(reader: Shell, database: str) -> None:
    whole = database.replace("@/", ":not-checked@localhost/")  # dlt needs both; the socket in the query still wins
    export(reader, DATABASE_URL=whole, RUNTIME__DLTHUB_TELEMETRY="false")
    follow(document("docs/recipes/dlt.md"), reader)
    assert rows(database, "SELECT count(*), count(DISTINCT (day, page)) FROM raw.visits") == [(6, 6)]


@pytest.mark.walk
def test_snakemake_keeps_its_cache_between_runs(empty: Shell, tmp_path) -> None:
    follow(document("docs/recipes/snakemake.md").replace("/tmp/genomes", str(tmp_path / "cache")), empty)


@pytest.mark.walk
def test_each_message_of_a_queue_becomes_a_row_and_a_bad_one_only_fails_its_run(
    agents: Agents, reader: Shell, database: str, tmp_path
) -> None:
    with s3(free_ports(1)[0], tmp_path) as server:
        keys = {"aws_access_key_id": "key-of-tests", "aws_secret_access_key": "secret-of-tests"}
        sqs = boto3.resource("sqs", endpoint_url=server.endpoint, region_name="eu-west-1", **keys)
        queue = sqs.create_queue(QueueName="orders")
        for body in ('{"id": "A-17", "cents": 1900}', "<order/>", '{"id": "A-18", "cents": 5}'):
            queue.send_message(MessageBody=body)
        export(reader, QUEUE_URL=queue.url, **server.environment)
        mock = f'env={{"AWS_ENDPOINT_URL": "{server.endpoint}", "AWS_EC2_METADATA_DISABLED": "true", '
        page = document("docs/recipes/queues.md").replace("env={", mock).replace("retries=5", "retries=0")
        client = Client([f"http://{agents.address}"])

        def states() -> list[str]:
            return sorted(run["state"] for run in client.get(["runs"], project="orders", job="order")["runs"])

        follow(page.replace("prime job enable order", "prime job list"), reader)
        assert client.get(["projects", "orders", "watchers"])["watchers"][0]["state"] == "disabled"
        assert reader.run("prime job enable order")[0] == 0
        try:
            until(lambda: states() == ["failed", "success", "success"], "each message has its run", 300)
            assert rows(database, "SELECT * FROM placed_orders") == [("A-17", 1900), ("A-18", 5)]
            until(lambda: queue.reload() or queue.attributes["ApproximateNumberOfMessagesNotVisible"] == "0")
            assert queue.attributes["ApproximateNumberOfMessages"] == "0"
        finally:
            reader.run("prime job delete order; prime run cancel order--watch")
