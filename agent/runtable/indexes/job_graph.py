"""The dependencies between applied jobs: those that users write, and those inferred from what jobs read and write.

Nothing of this is stored. The graph follows from the rows of the jobs alone, so it is the same on every agent, whatever
the order in which the jobs were applied.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from itertools import pairwise
from typing import Final

from agent.runtable.indexes.dependencies import JobKey, Jobs, awaited_jobs
from agent.runtable.indexes.writers import Writers
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.util.table_names import WILDCARD

_Group = tuple[str, bool]  # of jobs: the project if it shares its resources with no other, else ""; whether scheduled
Edge = tuple[JobKey, JobKey]  # a job, and one on which it depends

INFERRED_MAX: Final = 101  # P12: of one job; one more than the gates of a run, so that too many are refused there
CIRCLE_EDGES_MAX: Final = 1000  # P12: among jobs in circles; with more, those that were added last do not count
CIRCLES_MAX: Final = 100  # P12: reported ones
_NONE: Final = JobResources()


@dataclass(frozen=True, slots=True)
class Circle:
    """A circle that inferred dependencies would close.

    Attributes:
        jobs: each depends on the next; the last is the first again. The dependency of the first on the second does not
            count.
        resources: for each dependency, the resource that one job reads and the next writes; "" = it is written down.
    """

    jobs: tuple[JobKey, ...]
    resources: tuple[str, ...]

    def text(self, project: str) -> str:
        """Return a description with the resources. project: other projects' jobs are named with theirs in front."""
        names = [name if owner == project else f"{owner}/{name}" for owner, name in self.jobs]
        links = zip(pairwise(names), self.resources, strict=True)
        readings = (
            f"{name} reads {resource}, which {upstream} writes" if resource else f"{name} depends on {upstream}"
            for (name, upstream), resource in links
        )
        return (
            f"jobs read from each other in a circle: {'; '.join(readings)}. So {names[0]} does not wait for {names[1]}"
        )


class _Match(Enum):
    """The ways in which a reader finds a writer, the most certain first."""

    TEXT = auto()  # a source is the destination
    NAME = auto()  # by the rules of the dialect
    WILDCARD = auto()


class _Destinations:
    """What a group of jobs writes."""

    def __init__(self) -> None:
        self._by_text: dict[str, list[JobKey]] = {}
        self._by_rules = Writers(2 * INFERRED_MAX)  # enough also for a reader that names half of them

    def add(self, key: JobKey, row: JobResources) -> None:
        """Add a job."""
        self._by_text.setdefault(row.destination, []).append(key)
        self._by_rules.add(key, row.destinations or (row.destination,))

    def writers(self, row: JobResources, match: _Match) -> Iterator[tuple[JobKey, str]]:
        """Yield the jobs that write what a job reads, each with the resource. A job can occur several times."""
        if match is _Match.TEXT:
            yield from ((key, source) for source in row.sources for key in self._by_text.get(source, ()))
            return
        for read in row.reads:
            if (WILDCARD in read.name) == (match is _Match.WILDCARD):
                yield from self._by_rules.of(read).items()


class JobGraph:
    """The dependencies of all applied jobs at one moment.

    A job depends on those that write a resource that it reads. Jobs without a schedule are no upstreams in this way,
    because nothing says when they run. If dependencies form a circle, the least certain inferred one does not count,
    and of several such the alphabetically last.

    Attributes:
        dropped: the inferred dependencies that do not count.
        circles: the circles that they would close, at most CIRCLES_MAX.
        entangled: the jobs that have lost dependencies in circles that are too large to be searched.
    """

    def __init__(
        self, jobs: Jobs, resources: Mapping[str, Mapping[str, JobResources]], alone: Collection[str] = ()
    ) -> None:
        """Derive the graph from the rows of the jobs and their resources, both by project and name.

        alone: projects that share no resources with others.
        """
        self._jobs, self._resources, self._alone = jobs, resources, alone
        self.dropped: set[Edge] = set()
        self.circles: tuple[Circle, ...] = ()
        self.entangled: set[JobKey] = set()
        self._destinations: defaultdict[_Group, _Destinations] = defaultdict(_Destinations)
        self._upstreams: dict[JobKey, tuple[JobKey, ...]] = {}  # written ones first
        readers: list[JobKey] = []
        for project in sorted(jobs):
            for name, job in sorted(jobs[project].items()):
                key = (project, name)
                row = self._resources_of(key)
                if row.destination or row.destinations:
                    self._destinations[self._group(key, scheduled=bool(job.interval))].add(key, row)
                if row.sources or row.reads:
                    readers.append(key)
                if named := awaited_jobs(job):
                    self._upstreams[key] = tuple(named)
        for match in _Match:
            self._infer(readers, match)
        self._downstreams: dict[JobKey, list[JobKey]] = {}
        for key, upstreams in sorted(self._upstreams.items()):
            for upstream in upstreams:
                self._downstreams.setdefault(upstream, []).append(key)

    def upstreams(self, key: JobKey) -> Sequence[JobKey]:
        """Return the jobs on which a job depends, applied or not, each once. None for an unknown job."""
        return self._upstreams.get(key, ())

    def downstreams(self, key: JobKey) -> Sequence[JobKey]:
        """Return the jobs that depend on a job."""
        return self._downstreams.get(key, ())

    def inferred(self, key: JobKey) -> Sequence[JobKey]:
        """Return the jobs on which a job depends only because of the resources that it reads."""
        job = self._job(key)
        return self.upstreams(key)[len(awaited_jobs(job)) :] if job is not None else ()

    def unscheduled(self, key: JobKey) -> Sequence[JobKey]:
        """Return the jobs without a schedule that write what a job reads. It does not wait for them."""
        job = self._job(key)
        if job is None:
            return ()
        writers = (writer for writer, _resource in self._writers(key, _Match, scheduled=False))
        return _first(writers, {key, *awaited_jobs(job)})

    def resource(self, key: JobKey, upstream: JobKey) -> str:
        """Return the resource that a job reads and another one writes, as the writer calls it; "" if there is none."""
        destination, job = self._resources_of(upstream).destination, self._job(upstream)
        if destination in self._resources_of(key).sources:
            return destination
        scheduled = job is not None and bool(job.interval)
        found = self._writers(key, (_Match.NAME, _Match.WILDCARD), scheduled=scheduled)
        return next((resource for writer, resource in found if writer == upstream), "")

    def _resources_of(self, key: JobKey) -> JobResources:
        return self._resources.get(key[0], {}).get(key[1], _NONE)

    def _job(self, key: JobKey) -> Job | None:
        return self._jobs.get(key[0], {}).get(key[1])

    def _group(self, key: JobKey, *, scheduled: bool) -> _Group:
        return (key[0] if key[0] in self._alone else "", scheduled)

    def _writers(self, key: JobKey, matches: Iterable[_Match], *, scheduled: bool) -> Iterator[tuple[JobKey, str]]:
        """Yield the jobs with or without a schedule that write what a job reads, each with the resource."""
        destinations = self._destinations.get(self._group(key, scheduled=scheduled))
        if destinations is not None:
            for match in matches:
                yield from destinations.writers(self._resources_of(key), match)

    def _infer(self, readers: Sequence[JobKey], match: _Match) -> None:
        """Add the dependencies that are found in one way. Those that were added before stay."""
        added: dict[JobKey, Sequence[JobKey]] = {}
        for key in readers:
            known = self.upstreams(key)
            writers = self._writers(key, (match,), scheduled=True)
            found = _first(
                (writer for writer, _resource in writers if (key, writer) not in self.dropped), {key, *known}
            )
            if found:
                inferred = self.inferred(key)
                added[key] = found[: INFERRED_MAX - len(inferred)]
                self._upstreams[key] = (*known[: len(known) - len(inferred)], *sorted((*inferred, *added[key])))
        if added:
            self._break_circles(added)

    # -- circles ---------------------------------------------------------------------------------------------------

    def _break_circles(self, added: Mapping[JobKey, Sequence[JobKey]]) -> None:
        """Leave out some of the dependencies that were added last, until there is no circle. The others have none."""
        around = _around_circles(self._upstreams)
        edges = {key: [upstream for upstream in self._upstreams[key] if upstream in around] for key in around}
        inferred = sorted((key, upstream) for key in around for upstream in added.get(key, ()) if upstream in around)
        if sum(map(len, edges.values())) <= CIRCLE_EDGES_MAX:
            dropped = self._closing(edges, inferred)
        else:
            dropped = set(inferred)
            self.entangled |= {key for key, _upstream in dropped}
        self.dropped |= dropped
        for key in {key for key, _upstream in dropped}:
            self._upstreams[key] = tuple(
                upstream for upstream in self._upstreams[key] if (key, upstream) not in dropped
            )

    def _closing(self, edges: Mapping[JobKey, Sequence[JobKey]], inferred: Sequence[Edge]) -> set[Edge]:
        """Return the inferred dependencies that close a circle with those before them in alphabetical order."""
        later = set(inferred)
        kept = {key: [upstream for upstream in some if (key, upstream) not in later] for key, some in edges.items()}
        dropped: set[Edge] = set()
        circles = list(self.circles)
        for key, upstream in inferred:
            way = _way(kept, upstream, key)
            if way is None:
                kept[key].append(upstream)
                continue
            dropped.add((key, upstream))
            if len(circles) < CIRCLES_MAX:
                jobs = (key, *way)
                circles.append(Circle(jobs, tuple(self._reason(*pair) for pair in pairwise(jobs))))
        self.circles = tuple(circles)
        return dropped

    def _reason(self, key: JobKey, upstream: JobKey) -> str:
        return self.resource(key, upstream) if upstream in self.inferred(key) else ""


def _first(jobs: Iterable[JobKey], without: Collection[JobKey]) -> list[JobKey]:
    """Return the first INFERRED_MAX different jobs, sorted."""
    found: set[JobKey] = set()
    for key in jobs:
        if key not in without:
            found.add(key)
            if len(found) == INFERRED_MAX:
                break
    return sorted(found)


def _around_circles(upstreams: Mapping[JobKey, Sequence[JobKey]]) -> set[JobKey]:
    """Return the jobs in circles, and those between two circles."""
    left = upstreams
    for _direction in ("upstream", "downstream"):
        # Remove the jobs that wait for none that is left, again and again. Then the same with all edges reversed.
        below: dict[JobKey, list[JobKey]] = {}
        waits = dict.fromkeys(left, 0)
        for key, some in left.items():
            for job in some:
                if job in left:
                    below.setdefault(job, []).append(key)
                    waits[key] += 1
        free = [key for key, count in waits.items() if not count]
        for key in free:  # grows in the loop
            del waits[key]
            for job in below.get(key, ()):
                waits[job] -= 1
                if not waits[job]:
                    free.append(job)
        left = {key: [job for job in below.get(key, ()) if job in waits] for key in waits}
    return set(left)


def _way(edges: Mapping[JobKey, Sequence[JobKey]], start: JobKey, end: JobKey) -> list[JobKey] | None:
    """Return the shortest way between two jobs, both included, or None."""
    before: dict[JobKey, JobKey | None] = {start: None}
    for key in (line := [start]):  # grows in the loop
        if key == end:
            way: list[JobKey] = []
            at: JobKey | None = end
            while at is not None:
                way.append(at)
                at = before[at]
            return way[::-1]
        for following in edges[key]:
            if following not in before:
                before[following] = key
                line.append(following)
    return None
