"""A function that is stopped while its DELETE waits for a lock. Its retry counts the rows."""

import os
import signal
import sqlite3
import threading
import time

import prime


def connect():
    return sqlite3.connect(f"{os.environ['WORKSPACE']}/db", timeout=600, isolation_level=None, check_same_thread=False)


def stop_and_unlock(holder):
    time.sleep(0.3)
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(20)
    holder.execute("COMMIT")


@prime.job(retries=1, retry_delay=0, behavior={"workspace": True})
def purge(run):
    if run.attempt == 1:
        holder = connect()
        holder.executescript("CREATE TABLE orders (id); INSERT INTO orders VALUES (1), (2); BEGIN IMMEDIATE")
        threading.Thread(target=stop_and_unlock, args=[holder]).start()
        connect().execute("DELETE FROM orders")
    print("wrote rows after a stop", connect().execute("SELECT count(*) FROM orders").fetchone())
