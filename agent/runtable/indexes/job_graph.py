"""The dependencies between applied jobs: those that users write, and those inferred from what jobs read and write.

Nothing of this is stored. The graph follows from the rows of the jobs alone, so it is the same on every agent, whatever
the order in which the jobs were applied. A change of some jobs gives a new graph, for which only the affected
jobs are examined.
"""

from __future__ import annotations

import copy
import sys
from bisect import insort
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from itertools import pairwise
from typing import Final, NamedTuple

from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey, Jobs, awaited_jobs
from agent.runtable.indexes.families import Families
from agent.runtable.indexes.table_claims import Claims
from agent.runtable.indexes.writers import Readers, Writers
from agent.runtable.rows.access_rows import Access
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.util.table_names import WILDCARD

_Group = tuple[str, bool]  # of jobs: the project if it shares its resources with no other, else ""; whether scheduled
Edge = tuple[JobKey, JobKey]  # a job, and one on which it depends

INFERRED_MAX: Final = 101  # P12: of one job; one more than the gates of a run, so that too many are refused there
CIRCLE_EDGES_MAX: Final = 1000  # P12: among jobs in circles; with more, those that were added last do not count
CIRCLES_MAX: Final = 100  # P12: reported ones
_NONE: Final = JobResources()
_ANY_CLAIM: Final = Claims(Access())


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


class _Facts(NamedTuple):
    """What the graph uses of a job. named: the upstreams in its spec, with members in place of families."""

    named: tuple[JobKey, ...] = ()
    resources: JobResources = _NONE
    group: _Group = ("", False)
    family: str = ""
    partition: str = ""
    declared: tuple[JobKey, ...] = ()  # as the spec names them

    @property
    def written(self) -> tuple[str, ...]:
        """The names of all resources that it writes."""
        row = self.resources
        return (row.destination, *row.destinations) if row.destination or row.destinations else ()

    @property
    def read(self) -> set[str]:
        """The names of all resources that it reads."""
        return {*self.resources.sources, *(read.name for read in self.resources.reads)}


_NO_FACTS: Final = _Facts()  # for a job that is not applied, or has no dependencies and resources


class _Destinations:
    """What a group of jobs writes."""

    def __init__(self, at_most: int = 2 * INFERRED_MAX) -> None:  # enough also for a reader that names half of them
        self._by_text: dict[str, list[JobKey]] = {}
        self._by_rules = Writers(at_most)

    def add(self, key: JobKey, row: JobResources) -> None:
        """Add a job."""
        insort(self._by_text.setdefault(row.destination, []), key)
        self._by_rules.add(key, row.destinations or (row.destination,))

    def remove(self, key: JobKey, row: JobResources) -> None:
        """Remove a job with the row that it was added with."""
        self._by_text[row.destination].remove(key)
        if not self._by_text[row.destination]:
            del self._by_text[row.destination]
        self._by_rules.remove(key)

    def __bool__(self) -> bool:
        return bool(self._by_text)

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
    because nothing says when they run. Jobs whose entries have params count as such. If dependencies form a circle, the
    least certain inferred one does not count, and of several such the alphabetically last.

    Attributes:
        dropped: the inferred dependencies that do not count.
        circles: the circles that they would close, at most CIRCLES_MAX.
        entangled: the jobs that have lost dependencies in circles that are too large to be searched.
    """

    def __init__(
        self,
        jobs: Jobs,
        resources: Mapping[str, Mapping[str, JobResources]],
        alone: Collection[str] = (),
        claims: Claims = _ANY_CLAIM,
        family_rows: Families | None = None,
    ) -> None:
        """Derive the graph from the rows of the jobs and their resources, both by project and name.

        alone: projects that share no resources with others. claims: which jobs of the other projects count as writers.
        """
        self._jobs = jobs
        self._resources = resources
        self._families = {} if family_rows is None else family_rows
        self._family_names: set[JobKey] = set()
        self._of_members: defaultdict[_Group, _Destinations] = defaultdict(lambda: _Destinations(sys.maxsize))
        self._found_members: dict[tuple[_Group, JobResources, _Match], dict[JobKey, dict[JobKey, str]]] = {}
        self.dropped: set[Edge] = set()
        self.circles: tuple[Circle, ...] = ()
        self.entangled: set[JobKey] = set()
        self._facts: dict[JobKey, _Facts] = {}
        self._destinations: defaultdict[_Group, _Destinations] = defaultdict(_Destinations)
        self._readers = Readers()
        self._wanted: dict[JobKey, tuple[JobKey, ...]] = {}  # the upstreams if circles were allowed
        self._tangle: set[JobKey] = set()  # the jobs whose upstreams may differ from those
        self._upstreams: dict[JobKey, tuple[JobKey, ...]] = {}  # written ones first
        self._downstreams: dict[JobKey, list[JobKey]] = {}
        self._update([(project, name) for project, some in jobs.items() for name in some], alone, claims)

    def updated(self, changed: Iterable[JobKey], alone: Collection[str] = (), claims: Claims = _ANY_CLAIM) -> JobGraph:
        """Return the graph after these jobs were changed, added or deleted in the rows that it was derived from.

        This graph keeps its dependencies and circles, so a thread can go on reading them. The new one takes over the
        index of the writers, and only the new one can be updated.
        """
        graph = copy.copy(self)
        graph._facts = dict(self._facts)  # noqa: SLF001
        graph._upstreams = dict(self._upstreams)  # noqa: SLF001
        graph._downstreams = dict(self._downstreams)  # noqa: SLF001
        graph._update(changed, alone, claims)  # noqa: SLF001
        return graph

    def upstreams(self, key: JobKey) -> Sequence[JobKey]:
        """Return the jobs on which a job depends, applied or not, each once. None for an unknown job."""
        return self._upstreams.get(key, ())

    def downstreams(self, key: JobKey) -> Sequence[JobKey]:
        """Return the jobs that depend on a job."""
        return self._downstreams.get(key, ())

    def inferred(self, key: JobKey) -> Sequence[JobKey]:
        """Return the jobs on which a job depends only because of the resources that it reads."""
        return self.upstreams(key)[len(self._of(key).named) :]

    def is_member(self, key: JobKey) -> bool:
        """Return whether a job belongs to a family."""
        return bool(self._of(key).family)

    def unscheduled(self, key: JobKey) -> Sequence[JobKey]:
        """Return the jobs without a schedule that write what a job reads. It does not wait for them."""
        if key not in self._facts:
            return ()
        writers = (writer for writer, _resource in self._writers(key, _Match, scheduled=False))
        return _first(writers, {key, *self._of(key).named})

    def resource(self, key: JobKey, upstream: JobKey, *, wildcards: bool = True) -> str:
        """Return the resource that a job reads and another one writes, as the writer calls it; "" if there is none.

        wildcards: also one that the job does not name. Its name is only for those who may read the writer (P8).
        """
        other = self._of(upstream)
        if other.resources.destination in self._of(key).resources.sources:
            return other.resources.destination
        matches = (_Match.NAME, _Match.WILDCARD) if wildcards else (_Match.NAME,)
        found = self._writers(key, matches, scheduled=other.group[1])
        return next((resource for writer, resource in found if writer == upstream), "")

    def _of(self, key: JobKey) -> _Facts:
        return self._facts.get(key, _NO_FACTS)

    def _writers(self, key: JobKey, matches: Iterable[_Match], *, scheduled: bool) -> Iterator[tuple[JobKey, str]]:
        """Yield the jobs with or without a schedule that write what a job reads, each with the resource."""
        facts = self._of(key)
        destinations = self._destinations.get((facts.group[0], scheduled))
        for match in matches:
            if destinations is not None:
                yield from destinations.writers(facts.resources, match)
            yield from self._member_writers(key, match, (facts.group[0], scheduled))

    def _member_writers(self, key: JobKey, match: _Match, group: _Group) -> Iterator[tuple[JobKey, str]]:
        """Yield the members that write what a job reads. Of a family with the same keys, only the job's key counts."""
        if group not in self._of_members:
            return
        facts = self._of(key)
        for read in _single_reads(facts.resources, match):
            for family, writers in self._by_family(group, read, match).items():
                own = (family[0], f"{family[1]}.{facts.partition}")
                if not families.are_paired(self._families, (key[0], facts.family), family):
                    yield from writers.items()
                elif own in writers:
                    yield own, writers[own]

    def _by_family(self, group: _Group, read: JobResources, match: _Match) -> dict[JobKey, dict[JobKey, str]]:
        """Return the members that write a table, by family. It is cached, because hundreds can share the table."""
        if (group, read, match) not in self._found_members:
            found: dict[JobKey, dict[JobKey, str]] = {}
            for writer, resource in self._of_members[group].writers(read, match):
                found.setdefault((writer[0], self._of(writer).family), {})[writer] = resource
            self._found_members[group, read, match] = found
        return self._found_members[group, read, match]

    # -- deriving --------------------------------------------------------------------------------------------------

    def _update(self, changed: Iterable[JobKey], alone: Collection[str], claims: Claims) -> None:
        """Take the present rows of these jobs."""
        affected: set[JobKey] = set()
        written: list[str] = []
        self._found_members = {}
        for key in sorted(self._with_dependents(set(changed))):
            old = self._of(key)
            new = self._from_rows(key, alone, claims)
            if old != new:
                affected.add(key)
                self._index(key, old, new)
                if (old.written, old.group, old.family) != (new.written, new.group, new.family):
                    written += (*old.written, *new.written)
            elif new.family:  # its family's list may have changed, and with it the families that it pairs with
                affected.add(key)
                written += new.written
        if not affected.issuperset(self._facts):
            affected |= self._readers.of(set(written))
        for key in affected:
            upstreams = self._of(key).named
            for match in _Match:
                upstreams = self._with_writers(key, upstreams, match, ())
            _put(self._wanted, key, upstreams)
        tangle = self._tangle_after(affected)
        is_settled = tangle == self._tangle and tangle.isdisjoint(affected)
        before = {key: self.upstreams(key) for key in (affected if is_settled else affected | self._tangle | tangle)}
        for key in before:
            _put(self._upstreams, key, self._wanted.get(key, ()))
        if not is_settled:
            self._untangle(tangle)
        self._reverse(before)

    def _with_dependents(self, changed: set[JobKey]) -> set[JobKey]:
        """Add the jobs that name a changed family, or a name that a family has had."""
        self._family_names.update(families.for_cycles(self._families))
        names = changed & self._family_names
        if not names:
            return changed
        return changed.union(key for key, facts in self._facts.items() if not names.isdisjoint(facts.declared))

    def _resolved(self, job: Job) -> Iterator[JobKey]:
        """Yield the upstream jobs that a job declares, with members in place of their families."""
        for project, name in awaited_jobs(job):
            family = "" if name in self._jobs.get(project, ()) else families.named(self._families, (project, name))
            if family:
                keys = families.awaited_keys(self._families[f"{project}/{family}"], job.partition)
                yield from ((project, f"{family}.{key}") for key in keys)
            else:
                yield project, name

    def _from_rows(self, key: JobKey, alone: Collection[str], claims: Claims) -> _Facts:
        project, name = key
        job = self._jobs.get(project, {}).get(name)
        if job is None:
            return _NO_FACTS
        declared = tuple(awaited_jobs(job))
        named = tuple(dict.fromkeys(self._resolved(job))) if self._families else declared
        row = self._resources.get(project, {}).get(name, _NONE)
        row = row if project in alone else claims.granted(project, job.namespace, row)
        group = (project if project in alone else "", job.can_be_awaited)
        return (
            _Facts(named, row, group, job.family, job.partition, declared)
            if declared or job.family or row != _NONE
            else _NO_FACTS
        )

    def _index(self, key: JobKey, old: _Facts, new: _Facts) -> None:
        if old.written:
            groups = self._of_members if old.family else self._destinations
            groups[old.group].remove(key, old.resources)
            if not groups[old.group]:
                del groups[old.group]
        if new.written:
            groups = self._of_members if new.family else self._destinations
            groups[new.group].add(key, new.resources)
        self._readers.remove(key, old.read)
        self._readers.add(key, new.read)
        if new is _NO_FACTS:
            del self._facts[key]
        else:
            self._facts[key] = new

    def _with_writers(
        self, key: JobKey, known: tuple[JobKey, ...], match: _Match, dropped: Collection[Edge]
    ) -> tuple[JobKey, ...]:
        """Return the upstreams of a job with those that are found in one way. The `known` ones stay."""
        writers = self._writers(key, (match,), scheduled=True)
        reads_family = any(any(self._member_writers(key, one, (self._of(key).group[0], True))) for one in _Match)
        at_most = sys.maxsize if reads_family else INFERRED_MAX  # a project's members are limited
        found = _first(
            (writer for writer, _resource in writers if (key, writer) not in dropped), {key, *known}, at_most
        )
        if not found:
            return known
        named = self._of(key).named
        inferred = known[len(named) :]
        return (*named, *sorted((*inferred, *found[: at_most - len(inferred)])))

    def _reverse(self, before: Mapping[JobKey, Sequence[JobKey]]) -> None:
        """Update the downstreams. before: the former upstreams of all jobs whose upstreams may have changed."""
        toggled: dict[JobKey, list[JobKey]] = {}
        for key, old in before.items():
            for upstream in set(old).symmetric_difference(self.upstreams(key)):
                toggled.setdefault(upstream, []).append(key)
        for upstream, keys in toggled.items():
            _put(self._downstreams, upstream, sorted(set(keys).symmetric_difference(self.downstreams(upstream))))

    # -- circles ---------------------------------------------------------------------------------------------------

    def _tangle_after(self, affected: Collection[JobKey]) -> set[JobKey]:
        """Return the jobs that can lose an upstream to a circle. Each circle is an old one or has an affected job."""
        above: dict[JobKey, Sequence[JobKey]] = {}
        awaited = {upstream for key in affected for upstream in self._wanted.get(key, ())}
        pending = [*self._tangle, *(key for key in affected if key in awaited or key in self._downstreams)]
        for key in pending:  # grows in the loop
            if key not in above and key in self._wanted:
                above[key] = self._wanted[key]
                pending += above[key]
        around = _around_circles(above)
        # In place of a dropped upstream, a job at the limit gets another one, which can be any job.
        is_open = any(len(above[key]) - len(self._of(key).named) == INFERRED_MAX for key in around)
        return set(self._wanted) if is_open else around

    def _untangle(self, tangle: set[JobKey]) -> None:
        """Infer the upstreams of these jobs anew, one way after the other. Those of an earlier way stay."""
        self._tangle = tangle
        self.dropped = set()
        self.circles = ()
        self.entangled = set()
        self._upstreams.update({key: self._of(key).named for key in tangle})
        for match in _Match:
            added = {}
            for key in tangle:
                known = self._upstreams[key]
                self._upstreams[key] = self._with_writers(key, known, match, self.dropped)
                added[key] = set(self._upstreams[key]).difference(known)
            if any(added.values()):
                self._break_circles(added)

    def _break_circles(self, added: Mapping[JobKey, Collection[JobKey]]) -> None:
        """Leave out some of the dependencies that were added last, until there is no circle. The others have none."""
        around = _around_circles({key: self._upstreams[key] for key in self._tangle})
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


def _single_reads(row: JobResources, match: _Match) -> list[JobResources]:
    if match is _Match.TEXT:
        return [JobResources(sources=(source,)) for source in row.sources]
    return [JobResources(reads=(read,)) for read in row.reads]


def _put[Keys: Sequence[JobKey]](edges: dict[JobKey, Keys], key: JobKey, others: Keys) -> None:
    """Set the edges of a job. A job without any needs no memory."""
    if others:
        edges[key] = others
    else:
        edges.pop(key, None)


def _first(jobs: Iterable[JobKey], without: Collection[JobKey], at_most: int = INFERRED_MAX) -> list[JobKey]:
    """Return the first different jobs, sorted."""
    found: set[JobKey] = set()
    for key in jobs:
        if key not in without:
            found.add(key)
            if len(found) == at_most:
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
