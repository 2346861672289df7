"""A DAG that the Amazon provider's trigger starts for each message in an SQS queue."""

import time

from airflow.providers.amazon.aws.triggers.sqs import SqsSensorTrigger
from airflow.sdk import AssetWatcher
from shared import DAG, Asset, mark, task

TRIGGER = SqsSensorTrigger("@QUEUE@", aws_conn_id=None, max_messages=5, wait_time_seconds=20, waiter_delay=1)
ORDERS = Asset("orders", watchers=[AssetWatcher(name="queue", trigger=TRIGGER)])

with DAG("queued", schedule=[ORDERS]):

    @task
    def ship(triggering_asset_events=None, run_id=None):
        started = time.time()
        for event in triggering_asset_events[ORDERS]:
            for message in event.extra["payload"]["message_batch"]:
                mark("shipped", [message["Body"], run_id, started])

    ship()
