"""A DAG of Airflow for containers, which share no files with the test: its evidence is in its XCom values."""

import os

import airflow
from remote import Remote
from shared import DAG, BaseHook, standard, task

LENGTH = 100_000  # the message of a pod that has ended has 4 KiB


class Large(Remote):
    def execute(self, context):
        context["ti"].xcom_push(key="text", value="x" * LENGTH)
        super().execute(context)

    def done(self, context, asked, event):
        return context["ti"].xcom_pull(task_ids=self.task_id, key="text") + asked


with DAG("contained", schedule=None):

    @task
    def read(text):
        return [len(text), text[-5:], BaseHook.get_connection("my-lake").host, os.getuid()]

    read(Large(task_id="large", awaited=".").output)

if airflow.__version__.startswith("3."):
    with DAG("asking", schedule=None):
        standard("operators.hitl.ApprovalOperator")(
            task_id="ask", subject="{{ conn['my-lake'].password }}" + "?" * 9000
        )
