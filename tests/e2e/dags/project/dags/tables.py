"""DAGs of Airflow 2 that query its tables of Connections, Variables and pools, in the ways that public DAGs have."""

import multiprocessing
import os
from pathlib import Path

from airflow import DAG
from airflow.decorators import task
from airflow.hooks.base import BaseHook
from airflow.models import Connection, DagModel, Pool, Variable, XCom
from airflow.models.renderedtifields import RenderedTaskInstanceFields
from airflow.utils.db import merge_conn
from airflow.utils.session import create_session
from sqlalchemy import text

with create_session() as at_import:
    LAKES = [one.conn_id for one in at_import.query(Connection).filter(Connection.conn_type == "generic")]


def hosts():
    with create_session() as session:
        return sorted(host for (host,) in session.query(Connection.host))


def reads():
    Variable.set("last-page", "7")
    with create_session() as session:
        connections = session.query(Connection)
        lake = connections.filter(Connection.conn_id == "My-Lake").one()
        found = {
            "absent": connections.filter(Connection.conn_id.in_(["other", "my_lake"])).count(),
            "asked": connections.filter_by(conn_id="team-chat").one().port,
            "all": [one.conn_id for one in connections.order_by(Connection.host)],
            "lake": [lake.login, lake.password == BaseHook.get_connection("My-Lake").password, lake.extra_dejson],
            "text": session.execute(text("SELECT host FROM connection WHERE port > 1000")).scalar(),
            "variables": {one.key: len(one.val) for one in session.query(Variable)},
            "pools": {one.pool: one.slots for one in Pool.get_pools(session=session)},
        }
    Variable.delete("last-page")
    with create_session() as session:
        found["deleted"] = session.query(Variable).filter(Variable.key.like("last%")).count()
    forks = multiprocessing.get_context("fork")
    results = forks.SimpleQueue()
    forks.Process(target=lambda: results.put(hosts())).start()
    found["in a fork"] = results.get()
    stored = Path(os.environ["AIRFLOW__DATABASE__SQL_ALCHEMY_CONN"].removeprefix("sqlite:///")).read_bytes()
    found["on disk"] = [one for one in (lake.password, lake.host, Variable.get("api-key")) if one.encode() in stored]
    return found


def adds():
    merge_conn(Connection(conn_id="own", conn_type="http", host="own.example.com"))
    merge_conn(Connection(conn_id="My-Lake", conn_type="http", host="never.example.com"))
    host = BaseHook.get_connection("own").host
    with create_session() as session:
        session.query(Connection).delete()
        session.rollback()
        session.delete(session.query(Connection).filter_by(conn_id="own").one())
    Pool.create_or_update_pool("db", 5, "as it is", False)
    return [host, hosts()]


def replaces():
    with create_session() as session:
        session.add(Connection(conn_id="My-Lake", conn_type="http", host="new.example.com"))
        session.query(Connection).filter(Connection.host == "chat.example.com").delete(synchronize_session=False)
        session.query(Variable).filter_by(key="stage").one().val = "testing"
        session.execute(text("UPDATE variable SET val = 'new' WHERE key = 'bucket' AND val = 'exports'"))
    Pool.create_or_update_pool("db", 1, "less", False)
    return hosts()


def unfilled():
    with create_session() as session:
        return [session.query(RenderedTaskInstanceFields).count(), DagModel.get_dagmodel("queries")]


def refused():
    with create_session() as session:
        session.query(XCom).all()


with DAG("queries", schedule=None):
    steps = [task(one)() for one in (reads, adds, replaces, unfilled, refused)]
    steps[0] >> steps[2]
    for name in LAKES:
        task(lambda: None, task_id=f"load_{name}")()
