"""What happens in one seed: a job that loads files, its senders, and a few faults. Times are seconds."""

from __future__ import annotations

import random
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from tests.chaos.watchers.stories import Fault, Source, Story, Strike

_FAULTS: Final = (
    *(Fault.KILL, Fault.KILL_IN_HAND, Fault.RESTART, Fault.POWER_CUT, Fault.FAILOVER, Fault.DEPLOY),
    *(Fault.STUCK_TARGET, Fault.STUCK_TARGET, Fault.BROKEN_TARGET, Fault.BROKEN_TARGET),
)


class Writer(StrEnum):
    """How a sender writes a file."""

    ATOMIC = "atomic"  # all at once, as an upload to a bucket is
    IN_PLACE = "in place"  # as scp does
    RSYNC = "rsync"
    RCLONE = "rclone"
    BROWSER = "browser"
    EXCEL = "excel"
    SPARK = "spark"


class Place(StrEnum):
    """Where the files are, and who writes them."""

    OWN = "a folder that the agents' user writes to"
    SHARED = "a folder that another user writes to"
    NFS = "a folder that another host writes to"
    BUCKET = "Cloud Storage"


class Format(StrEnum):
    """The kind of file that defines the jobs."""

    JOB_YAML = "job.yaml"
    PRIME_YAML = "prime.yaml"
    PYTHON = "jobs.py"


class Job(StrEnum):
    """What the watched job does."""

    REPLACE = "replace"  # the rows of its event's path
    APPEND = "append"  # its file's rows, once for each run
    ARCHIVE = "archive"  # replaces its path's rows, and then moves the file
    FOLDER = "folder"  # ignores its event, and rebuilds the table from all files
    FOLLOWED = "followed"  # stages its file. A job with `trigger.success` appends whatever is staged


@dataclass(frozen=True)
class Delivery:
    """One file, whose name is in each of its paths and rows.

    Attributes:
        resent_s: when a longer version replaces it.
        edited_s: when only its metadata changes. is_rewritten: in a bucket, that is its storage class.
        is_old: it arrives with a modification time of long ago.
        stall_s: for how long a sender that writes in place pauses after the first row.
        by_hand_s: when an operator starts a run for it.
    """

    name: str
    at_s: float
    writer: Writer
    resent_s: float | None
    edited_s: float | None
    is_old: bool
    stall_s: float = 0.0
    is_rewritten: bool = False
    by_hand_s: float | None = None


@dataclass(frozen=True)
class Plan:
    """One seed.

    Attributes:
        is_bare: the jobs set only the keys that they must.
        behind_s: by how much the clock of an NFS server is behind.
        archives_below: the job moves its files to a folder that its pattern matches. excludes: `exclude` names it.
        limits_follower: the job with `trigger.success` sets `max_active_runs`.
    """

    story: Story
    job: Job
    place: Place
    format: Format
    is_bare: bool
    behind_s: float
    pattern: str
    has_since: bool
    archives_below: bool
    excludes: bool
    limits_follower: bool
    deliveries: tuple[Delivery, ...]

    @property
    def in_bucket(self) -> bool:
        """Whether the files are objects."""
        return self.place is Place.BUCKET

    @property
    def lists_archived_objects(self) -> bool:
        """Whether the watcher sees the objects that the job has archived."""
        return self.in_bucket and self.archives_below and not self.excludes


def plan_of(seed: int) -> Plan:
    """Draw a plan. Only the jobs that replace rows get resends, because no scheduler could save the others."""
    rng = random.Random(f"{seed} rows")
    job = list(Job)[seed % len(Job)]
    place = rng.choice((*Place, Place.SHARED))
    in_bucket = place is Place.BUCKET
    is_bare = rng.random() < 0.5
    can_resend = job not in (Job.APPEND, Job.FOLLOWED)
    deliveries = tuple(_delivery(rng, number, in_bucket, can_resend) for number in range(rng.randint(3, 7)))
    deliveries = tuple(_with_stall(random.Random(f"{seed} {one.name} stall"), one) for one in deliveries)
    if job in (Job.REPLACE, Job.FOLDER):  # the others would load a file twice, as the operator has asked
        deliveries = tuple(_with_manual_run(rng, one) for one in deliveries)
    strikes = [
        Strike(round(rng.uniform(20, 200), 3), rng.choice(_FAULTS), round(rng.uniform(5, 150), 3))
        for _ in range(rng.randint(0, 3))
    ]
    story = Story(
        seed=seed,
        source=Source.FOLDER,
        every_s=30.0 if is_bare else rng.choice((10.0, 30.0)),
        backlog=100 if is_bare else rng.choice((2, 100)),
        ordered=False,
        serial=(not is_bare and rng.random() < 0.5) or job is Job.FOLDER,  # `ignored_event` rejects it otherwise
        patience_s=None,
        lifetime_s=None,
        arrivals=tuple(
            max(one.at_s + one.stall_s, one.resent_s or 0, one.edited_s or 0, one.by_hand_s or 0) for one in deliveries
        ),
        strikes=tuple(sorted(strikes, key=lambda strike: strike.at_s)),
    )
    return Plan(
        story=story,
        job=job,
        place=place,
        format=rng.choice(list(Format)),
        is_bare=is_bare,
        behind_s=rng.choice((0.0, 120.0)) if place is Place.NFS else 0.0,
        pattern=rng.choice(("**", "**/*.csv")),
        has_since=not is_bare and rng.random() < 0.3,
        archives_below=job is Job.ARCHIVE and rng.random() < 0.6,
        excludes=not is_bare and rng.random() < 0.5,
        limits_follower=not is_bare and rng.random() < 0.3,
        deliveries=deliveries,
    )


def _with_stall(rng: random.Random, delivery: Delivery) -> Delivery:
    """Let some of the uploads to which nothing else happens pause for longer than `settle`."""
    is_plain = delivery.resent_s is None and delivery.edited_s is None
    if delivery.writer is Writer.IN_PLACE and is_plain and rng.random() < 0.4:
        return replace(delivery, stall_s=round(rng.uniform(70, 200), 3))
    return delivery


def _with_manual_run(rng: random.Random, delivery: Delivery) -> Delivery:
    """Let an operator load some files by hand, often shortly before they are sent again."""
    at_s = (delivery.resent_s or delivery.at_s + 150) + rng.uniform(-10, 5)
    return replace(delivery, by_hand_s=round(at_s, 3)) if rng.random() < 0.3 else delivery


def _delivery(rng: random.Random, number: int, in_bucket: bool, can_resend: bool) -> Delivery:
    """Draw a delivery. Its resend comes at about the time of its run, and no sooner than its own last write."""
    at_s = round(rng.uniform(20, 80), 3)
    writer = rng.choice((Writer.ATOMIC, Writer.SPARK) if in_bucket else (*Writer, Writer.IN_PLACE, Writer.IN_PLACE))
    resends = can_resend and writer in (Writer.ATOMIC, Writer.IN_PLACE, Writer.RSYNC) and rng.random() < 0.6
    return Delivery(
        name=f"d{number:03}",
        at_s=at_s,
        writer=writer,
        resent_s=round(at_s + rng.uniform(10, 60) + (0 if in_bucket else rng.choice((80, 110))), 3)
        if resends
        else None,
        edited_s=round(at_s + rng.uniform(200, 300), 3) if rng.random() < 0.2 else None,
        is_old=writer is Writer.RSYNC and rng.random() < 0.5,
        is_rewritten=in_bucket and rng.random() < 0.5,
    )
