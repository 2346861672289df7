"""An open alert, compared with what is wrong now."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Final

from msgspec.structs import replace

from agent.days.alerts.source import Finding, Source
from agent.lineage.job_keys import applied_job, job_of
from agent.runtable.rows.notification_rows import Announcement, Told
from agent.runtable.table import Table
from agent.runtable.ticks.job_names import meant
from agent.util.pacing import in_slices
from agent.util.time_sets import Periods, common, union, without

JOBS_MAX: Final = 1000  # stored for one alert (P12)
RANGES_MAX: Final = 8  # stored for one set of days (P12)


@dataclass(slots=True)
class OpenAlert[F: Finding]:
    """An announcement with its current days, and the findings that it covers.

    Attributes:
        is_spent: its command has been used or no longer works, or its job has recovered and failed again.
        is_in_repair: it is spent, but some of its days are still running again or waiting for their input.
    """

    row: Announcement
    findings: Sequence[F]
    is_spent: bool = False
    is_in_repair: bool = False


class Comparison[F: Finding]:
    """Matches the announcements of a namespace with its findings."""

    def __init__(self, table: Table, source: Source[F]) -> None:
        self._table = table
        self._source = source
        self._by_root = dict[str, list[F]]()
        for finding in source.findings:
            self._by_root.setdefault(finding.root, []).append(finding)
        self._finding_counts = Counter(chain.from_iterable(finding.wrong for finding in source.findings))

    async def alert_of(self, row: Announcement) -> OpenAlert[F]:
        """Update an alert: more days of its roots join it (rule 2), and only fixed days leave it (rule 6)."""
        source = self._source
        stored = row.told or self._adopted(row)
        before = [replace(one, root=meant(self._table, one.root), job=meant(self._table, one.job)) for one in stored]
        findings = self._findings_of(before, row.problem)
        now = _by_job(told_of(findings))
        expired = [finding for finding in self._expired_among(before) if finding not in findings]
        expired_parts = _by_job(told_of(expired))
        is_spent = False
        async for told in in_slices(before):
            listed = now.get((told.root, told.job), replace(told, days=()))
            days = listed.days
            if unlisted := without(told.days, days):
                unfixed = common(unlisted, source.unfixed(told.job, unlisted))
                days = union(days, without(unfixed, source.rerun_since(told.job, unfixed, row.sent_ms)))
            if part := expired_parts.get((told.root, told.job)):
                days = union(days, common(told.days, part.days))
            now[told.root, told.job] = replace(listed, days=days, named=told.named)
            is_spent |= bool(without(told.named, days))
            if told.days and not days:  # a command fails if it names a deleted job
                is_spent |= applied_job(self._table, job_of(told.job)) is None

        # A repair can succeed and leave every day wrong, if an input changed while it ran.
        repaired_ms = min((source.repaired_ms(told.job, told.named) for told in before if told.named), default=0)
        is_spent |= repaired_ms > row.sent_ms
        is_renamed = any(old.root != new.root for old, new in zip(stored, before, strict=True))
        needs = () if is_spent or is_renamed else row.needs  # stored, because the evidence does not last
        return OpenAlert(replace(row, told=_bounded(now.values()), needs=needs), findings + expired, is_spent)

    def _adopted(self, row: Announcement) -> tuple[Told, ...]:
        """Return the parts of an alert from 0.27.0. As then, only its oldest root shows that its command was used."""
        parts = list(self._source.adopt(row))
        anchor = meant(self._table, row.root)
        return self.after_message(parts, {(told.root, told.job): told.days for told in parts if told.root == anchor})

    def _findings_of(self, before: Sequence[Told], announced: str) -> list[F]:
        """Return the findings with an alert's roots and cause, or else with the cause that its days have now.

        The `announced` cause is never news again, even after the alert has taken on another one. Its findings go first.
        """
        pairs = [(told, finding) for told in before if told.days for finding in self._by_root.get(told.root, ())]
        found = [finding for told, finding in pairs if finding.cause == told.cause]
        if not found and self._source.causes_change:
            known = ((told, finding) for told, finding in pairs if not finding.is_expired)
            found = [finding for told, finding in known if common(told.days, finding.wrong[told.job])]
            found = [finding for finding in found if finding.cause == found[0].cause]
        return list(dict.fromkeys([finding for _told, finding in pairs if finding.cause == announced] + found))

    def _expired_among(self, before: Sequence[Told]) -> list[F]:
        """Return the findings with days of an alert whose runs have expired. These days stay in the alert."""
        pairs = ((told, finding) for told in before for finding in self._by_root.get(told.root, ()))
        found = (
            finding for told, finding in pairs if finding.is_expired and common(told.days, finding.wrong[told.job])
        )
        return list(dict.fromkeys(found))

    def after_message(self, covered: Iterable[Told], idle: Mapping[tuple[str, str], Periods]) -> tuple[Told, ...]:
        """Return the parts of an alert after a message about some days, which are given by root and job.

        If twelve alerts share a report, repairing it does not show whose command was used. A message therefore names
        only the days of its own jobs, unless it has none.
        """
        own = {(root, job): days for (root, job), days in idle.items() if self._finding_counts[job] <= 1}
        named = own or idle
        return _bounded(replace(told, named=named.get((told.root, told.job), ())) for told in covered)


def told_of[F: Finding](findings: Iterable[F]) -> list[Told]:
    """Return the parts of an alert that covers some findings."""
    return [Told(one.cause, one.root, job, days) for one in findings for job, days in one.wrong.items()]


def _by_job(parts: Iterable[Told]) -> dict[tuple[str, str], Told]:
    """Merge the parts for each root and job, keeping the last cause."""
    merged = dict[tuple[str, str], Told]()
    for told in parts:
        earlier = merged.get((told.root, told.job), told)
        merged[told.root, told.job] = replace(told, days=union(earlier.days, told.days))
    return merged


def _bounded(parts: Iterable[Told]) -> tuple[Told, ...]:
    """Return what is stored of an alert: one job for each root, and as many others as fit."""
    kept = [replace(told, days=_coarse(told.days), named=told.named[:RANGES_MAX]) for told in parts]
    kept = [told for told in kept if told.days or told.named]
    kept.sort(key=lambda told: (not told.named, not told.days, told.root, told.job))
    for_roots = {told.root: told for told in reversed(kept) if told.days}
    return tuple(dict.fromkeys((*for_roots.values(), *kept)))[:JOBS_MAX]


def _coarse(days: Periods) -> Periods:
    """Join the newest ranges beyond the limit. Dropping them could resolve an alert too early."""
    if len(days) <= RANGES_MAX:
        return days
    return union(days, [(days[RANGES_MAX - 1][0], days[-1][1])])
