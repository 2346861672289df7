"""Full garbage collections stay short, and cyclic garbage stays bounded."""

from __future__ import annotations

import subprocess
import sys
from textwrap import dedent

START = """
import gc, weakref
from agent.util.collector import COMPARE_S, SURVIVORS_MAX, short_collections

class Circle:
    def __init__(self):
        self.itself = self

now_s = 0.0
"""


def run(program: str) -> None:
    """Run a program in a process of its own, because the collector's state is global."""
    subprocess.run([sys.executable, "-c", START + dedent(program)], check=True)


def test_a_collection_does_not_grow_with_the_objects_that_live_long() -> None:
    run("""
        seen = []
        gc.callbacks.append(lambda phase, info: phase == "start" and seen.append(len(gc.get_objects())))
        gc.set_threshold(5000, 1)
        with short_collections():
            kept = [[] for _ in range(400_000)]
        assert max(seen) < 100_000, max(seen)
    """)


def test_garbage_among_the_excluded_objects_is_freed_once_memory_has_doubled() -> None:
    run("""
        with short_collections(lambda: now_s):
            circle, kept = Circle(), [[] for _ in range(SURVIVORS_MAX)]
            gc.collect()
            old, circle = weakref.ref(circle), None
            young = weakref.ref(Circle())
            for _ in range(3):
                now_s += COMPARE_S
                gc.collect()
            assert young() is None and old() is not None
            kept = [[] for _ in range(300_000)]
            now_s += COMPARE_S
            gc.collect()
            gc.collect()
            assert old() is None
            assert len(gc.get_objects()) < SURVIVORS_MAX, "the next collection is short again"
    """)


def test_a_full_collection_does_not_disturb_a_thread_that_builds_a_tuple() -> None:
    run("""
        import sys, threading
        from concurrent.futures import ThreadPoolExecutor

        def build():
            while not done.is_set():
                tuple(str(number) for number in range(300))

        sys.setswitchinterval(0.0001)
        gc.freeze()
        done, kept = threading.Event(), [[] for _ in range(SURVIVORS_MAX // 2)]
        with short_collections(), ThreadPoolExecutor() as pool:
            builder = pool.submit(build)
            for _ in range(300):
                gc.collect()
            done.set()
        builder.result()
    """)
