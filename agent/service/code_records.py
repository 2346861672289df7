"""The use cases that show the codes of jobs, and the differences between them."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from datetime import datetime
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.leader.schedules.timelines import timeline_of
from agent.lineage.job_keys import has_record, path_of, record_of
from agent.lineage.times import Stretch
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.base_row import NEVER
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.code_rows import EARLIER, Codes
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.auth.rights import Rights
from agent.service.context import Context
from agent.service.hidden_files import hidden_files, reads_all_files
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.code.changes import PARTS_MAX, repair_command, variables_in
from agent.service.jobs.code.comparison import CodeComparison
from agent.service.jobs.code.days import WrittenDays, days_of, has_own_days, kind_of, old_ticks, written_ticks
from agent.service.jobs.code.fingerprints import Part, changed_parts
from agent.service.jobs.code.old_bundles import bundle_of_code
from agent.service.jobs.code.versions import Version
from agent.service.jobs.models.applied import AppliedModels, OldModelsView, has_ledger
from agent.service.replays.overridden_days import OverriddenDaysView, overridden_days
from agent.service.run_diff import unified
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.text import printable
from agent.util.timestamps import moment

DIFFS_MAX: Final = 50  # files and values in one response (P12)


class CodeDaysView(WrittenDays, frozen=True):
    """One code of a job, and the ticks whose data it wrote. Their fields are those of `WrittenDays`.

    - `code`: its number; 0 stands for all earlier codes that the record no longer tells apart.
    - `applied_at`: when it last became the present code; null if that was before the first change.
    """

    code: int
    applied_at: datetime | None


class JobCodesView(msgspec.Struct, frozen=True):
    """The codes of a job (`project/job`), by their numbers.

    - `recorded`: false for a job without days of its own: a rebuild, a dbt job, or a job with state or no schedule.
    - `old`: the ticks of all codes but the present one.
    - `command`: the repair of these ticks; "" if there are none.
    - `models`: of a dbt job whose incremental models prime follows: those with old code. Else null.
    """

    job: str
    recorded: bool
    present: int
    codes: list[CodeDaysView]
    old: WrittenDays
    command: str
    models: OldModelsView | None = None


class CodeDiffView(msgspec.Struct, frozen=True):
    """The differences from one code of a job (`project/job`) to the applied job, before templates are rendered.

    - `parts`: the first 20 of what differs, such as `SHARE in lib/rules.py`.
    - `texts`: a unified diff of each file and value with such a part.
    - `left_out`: how many files and values come after the first 50, and have no diff.
    """

    job: str
    code: int
    present: int
    parts: list[str]
    texts: dict[str, str]
    left_out: int


class CodeRecords:
    """The use cases. They raise Refusal("feature_level") while the cluster records no codes."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog

    async def of_job(self, project: str, name: str, reach: Reach = UNLIMITED) -> JobCodesView:
        """Return the codes of a job. Raises Refusal("unknown_job", "invalid"), BlobError."""
        key = project, name
        row = self._catalog.job(*key)
        is_recorded = await is_recorded_job(self._catalog, key, row)
        kind = kind_of((await self._catalog.job_blob(row)).job, self._catalog.project(project).presets)
        windows = await self._catalog.windows(*key)
        table = self._catalog.table
        record = record_of(table, key)
        codes = Codes.unpacked(record.codes)
        if not is_recorded:
            no_days = WrittenDays(0, "tick", "", [])
            try:
                models = await AppliedModels(self._context, self._catalog).with_old_code(key, reach)
            except ValueError as error:
                raise Refusal("invalid", f"cannot read the models of {name}: {error}", 422) from error
            return JobCodesView(
                path_of(key), recorded=False, present=codes.present, codes=[], old=no_days, command="", models=models
            )
        applied_ms = {code.number: code.applied_ms for code in codes.known}
        by_number: dict[int, list[Stretch]] = {number: [] for number in applied_ms}
        views = []
        try:
            timeline = timeline_of(table, *key)
            for number, ticks in written_ticks(record, codes, timeline):
                by_number.setdefault(number, []).append(ticks)
            for number in sorted(by_number):
                days = days_of(by_number[number], timeline, windows)
                at_ms = applied_ms.get(number, NEVER)
                applied_at = None if at_ms == NEVER else moment(at_ms)
                views.append(CodeDaysView(**msgspec.structs.asdict(days), code=number, applied_at=applied_at))
            ranges = old_ticks(record, codes, timeline)
            old = days_of(ranges, timeline, windows)
        except ValueError as error:  # such as a time zone that this host lacks
            raise Refusal("invalid", f"cannot compute the ticks of {name}: {error}", 422) from error
        command = repair_command(table, key, kind, ranges)
        return JobCodesView(path_of(key), recorded=True, present=codes.present, codes=views, old=old, command=command)

    async def overridden(self, project: str, name: str, reach: Reach) -> list[OverriddenDaysView]:
        """Return the days of a recorded job that were written with overrides. Raises Refusal("invalid")."""
        windows = await self._catalog.windows(project, name)
        try:
            return await overridden_days(self._context, (project, name), windows, reach)
        except ValueError as error:
            raise Refusal("invalid", f"cannot compute the ticks of {name}: {error}", 422) from error

    async def with_old_code(self, project: str, reach: Reach) -> list[JobCodesView]:
        """Return a project's jobs that have ticks or dbt models of old code, by name. Raises Refusal, BlobError."""
        reach.require_project(self._catalog.table, project)
        found = []
        async for name in in_slices(sorted(reach.jobs_of(self._catalog.table, project))):
            codes = Codes.unpacked(record_of(self._catalog.table, (project, name)).codes)
            may_have_old = codes.numbers != (codes.present,) or has_ledger(self._catalog.table, (project, name))
            if may_have_old and self._catalog.applied(project, name) is not None:
                view = await self.of_job(project, name, reach)
                has_old_models = view.models is not None and view.models.count > 0
                found += [view] if view.old.ticks or has_old_models else []
        return found

    async def diff(self, project: str, name: str, number: int, rights: Rights) -> CodeDiffView:
        """Return the differences from one code of a job to the applied job.

        Raises Refusal: "unknown_job", "unknown_code", "gone" without a run of that code, and "forbidden" if the caller
        may not read the namespace that the job had then.
        """
        key = project, name
        row = self._catalog.job(*key)
        packed = record_of(self._catalog.table, key).codes
        if not packed and not await is_recorded_job(self._catalog, key, row):
            hint = "compare two of its runs with `prime run diff RUN`"
            raise Refusal("unknown_code", f"{name} has no code versions, because it loads no days", 404, hint=hint)
        codes = Codes.unpacked(packed)
        if number == EARLIER or number > codes.highest:
            known = ", ".join(map(str, sorted(code.number for code in codes.known)))
            what = "version 0 covers several older versions" if number == EARLIER else f"{name} has no version {number}"
            raise Refusal("unknown_code", f"{what}; choose one of {known}", 404)
        if number == codes.present:
            return CodeDiffView(path_of(key), number, codes.present, [], {}, 0)
        variables = variables_in(self._catalog.project(project), row.namespace)
        bundle = await bundle_of_code(self._context, key, number)
        if bundle is None:
            raise Refusal("gone", f"no recorded run of {name} used version {number}, so its files are unknown", 410)
        if not rights.sees(project, bundle.namespace):
            text = f"version {number} of {name} was in another namespace; a diff needs the viewer role there too"
            raise Refusal("forbidden", text, 403)
        try:
            new = Version.of_blob(await self._catalog.job_blob(row), variables, self._catalog.plugins(project))
            reads_all = reads_all_files(rights, project, bundle.namespace, row.namespace)
            parts, sides = await self._sides(Version.of_bundle(bundle), new, reads_all=reads_all)
        except BlobError as error:
            raise Refusal("gone", f"the files of {name} version {number} are not available: {error}", 410) from error
        texts = await asyncio.to_thread(_diffs, sides, f"code version {number}", f"code version {codes.present}")
        labels = [printable(part.label) for part in parts[:PARTS_MAX]]
        return CodeDiffView(
            path_of(key), number, codes.present, labels, texts, max(0, len(set(map(_title, parts))) - DIFFS_MAX)
        )

    async def _sides(
        self, old: Version, new: Version, *, reads_all: bool
    ) -> tuple[list[Part], dict[str, tuple[str, str]]]:
        """Return the parts that differ, and both texts of the first files and values with them. Raises BlobError."""
        comparison = CodeComparison(self._context, self._catalog.archives)
        before = await comparison.fingerprint(old)
        after = await comparison.fingerprint(new)
        parts = changed_parts(before, after)
        shown = list({_title(part): part for part in parts}.values())[:DIFFS_MAX]
        paths = {part.path for part in shown if part.path}
        for version in () if reads_all else (old, new):
            paths -= await hidden_files(self._catalog.archives, version.files, paths)
        old_files = await comparison.texts(old, paths)
        new_files = await comparison.texts(new, paths)
        sides = {}
        for part in shown:
            if not part.path:
                sides[part.name] = before.parts.get(part, ""), after.parts.get(part, "")
            elif old_files.get(part.path) != new_files.get(part.path):  # else the job only uses other names of it
                sides[part.path] = old_files.get(part.path, ""), new_files.get(part.path, "")
        return parts, sides


async def is_recorded_job(catalog: Catalog, key: JobKey, row: Job) -> bool:
    """Return whether prime records which code wrote the ticks of an applied job. Raises BlobError."""
    project, _name = key
    blob = await catalog.job_blob(row)
    return has_record(catalog.table, key) and has_own_days(blob.job, catalog.project(project).presets)


def _title(part: Part) -> str:
    return part.path or part.name


def _diffs(sides: Mapping[str, tuple[str, str]], old_code: str, new_code: str) -> dict[str, str]:
    return {
        title: unified(before, after, f"{title} ({old_code})", f"{title} ({new_code})")
        for title, (before, after) in sides.items()
    }
