"""The schedules whose due tick waits because its namespace has enough unfinished runs (docs/teams.md#policies).

They wait here and not among the due ones, so they cost no entry in the log and delay no other namespace. The next
leader finds them again.

The runs that fill a namespace may wait for such a tick. So while none of its runs has begun, the ticks that runs wait
for go beyond the limit (P1).
"""

from __future__ import annotations

from collections import Counter
from itertools import islice

from msgspec.structs import replace

from agent.leader.schedules.due_ticks import Decision
from agent.runtable.rows.schedule_rows import MissedReason
from agent.runtable.runs.namespace_room import room, room_beyond, why_no_room
from agent.runtable.table import Table

Team = tuple[str, str]  # project, namespace


class HeldTicks:
    """The waiting schedules (`project/job`) of each namespace, longest first."""

    def __init__(self) -> None:
        self._keys: dict[Team, dict[str, None]] = {}
        self._teams: dict[str, Team] = {}
        self._given = Counter[Team]()  # runs of this step, which the table does not have yet
        self._stalled: dict[Team, bool] = {}  # in this step

    def may_go_on(self, table: Table) -> bool:
        """Return whether a namespace with waiting ticks has room."""
        return any(room(table, *team, for_ticks=True) for team in self._keys)

    def begin_step(self, table: Table, at_most: int) -> list[str]:
        """Return the schedules that now have room. The caller must `hold` or `forget` each of them."""
        self._given.clear()
        self._stalled.clear()
        rooms = ((keys, room(table, *team, for_ticks=True)) for team, keys in self._keys.items())
        return [key for keys, free in rooms for key in islice(keys, int(min(free, at_most)))][:at_most]

    def has_room(self, table: Table, team: Team, job: str, tick_ms: int) -> bool:
        """Return whether this step may give a run to the tick of a job in a namespace."""
        if room(table, *team, for_ticks=True) > self._given[team]:
            return True
        if room_beyond(table, *team) <= self._given[team] or not self._is_stalled(table, team):
            return False
        return any(tick_ms <= ticks[-1] for ticks in table.awaiting.of_jobs.get((team[0], job), {}).values())

    def _is_stalled(self, table: Table, team: Team) -> bool:
        """Return whether a namespace has runs, and all of them wait for other runs."""
        if team not in self._stalled:
            runs = table.rows.runs
            begun = (runs[run_id].begun for run_id in table.listing.newest(team[0], "", team[1]))
            self._stalled[team] = not next(begun, True) and not any(begun)
        return self._stalled[team]

    def give(self, team: Team) -> None:
        """Count a run of this step."""
        self._given[team] += 1

    def hold(self, key: str, team: Team) -> None:
        """Let a schedule wait. One that waits already keeps its place."""
        if self._teams.get(key) != team:
            self.forget(key)
            self._teams[key] = team
            self._keys.setdefault(team, {})[key] = None

    def forget(self, key: str) -> None:
        """Remove a schedule, if it waits."""
        team = self._teams.pop(key, None)
        if team is not None:
            del self._keys[team][key]
            if not self._keys[team]:
                del self._keys[team]

    def explained(self, key: str, decision: Decision) -> Decision:
        """Return a decision in which the ticks that were missed while their schedule waited have that reason (P11)."""
        if key not in self._teams or not decision.missed:
            return decision
        too_late = {MissedReason.OUTAGE, MissedReason.LATE}
        why = why_no_room(*self._teams[key])
        missed = tuple(replace(one, message=why) if one.reason in too_late else one for one in decision.missed)
        return Decision(decision.through_ms, missed, decision.gives, decision.behind, decision.follows)
