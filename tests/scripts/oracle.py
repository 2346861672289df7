"""The verdict on a case: a difference from the checkout needs a rejection or a failed run.

A warning is enough only for the habits that set `may_warn`, and for the new files of a job with `workdir: shared`,
which declares them as scratch. A run that fails after it has done its work must not be followed by one that differs.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from tests.scripts.cases import FINISHED, Case
from tests.scripts.checkout import Run
from tests.scripts.cluster import Outcome
from tests.scripts.habits import OWN_FOLDER, Habit

_KEEP_LINE: Final = re.compile(r"`keep: \[(.+?)\]`")


@dataclass(frozen=True)
class Finding:
    """A broken promise.

    kind: "silent" (a difference that nothing explains), "bad advice", "false alarm", "leak" (a secret in a log), or
    "repeated" (finished work ran again).
    """

    kind: str
    topic: str
    text: str


def _in_runs(case: Case, direct: Sequence[Run], outcome: Outcome, advised: Collection[str]) -> list[Finding]:
    found = []
    for number, (expected, got) in enumerate(zip(direct, outcome.runs, strict=False), 1):
        if _lines(got, FINISHED)[1:]:
            found.append(Finding("repeated", FINISHED, f"run {number} did all its work more than once"))
        if expected.succeeded and not got.succeeded:
            if advised and number > 1 and not _may_still_fail(case, advised):
                found.append(Finding("bad advice", "status", f"run {number} failed: {outcome.messages[-1:]}"))
            if got.sent != expected.sent:
                break  # it has failed loudly, and the second runs no longer start from the same state
        if not got.succeeded:
            continue
        if not expected.succeeded:
            found.append(Finding("silent", "status", f"run {number} succeeded, although the script fails"))
        for topic, text in _differences(expected, got):
            if topic in advised:
                found.append(Finding("bad advice", topic, f"run {number} {text}"))
            elif not _is_explained(case, topic, outcome):
                found.append(Finding("silent", topic, f"run {number} {text}"))
    return found


def findings(case: Case, direct: Sequence[Run], outcome: Outcome, advised: Collection[str] = ()) -> list[Finding]:
    """Return what is wrong with an outcome. advised: the topics for which the case has followed prime's advice."""
    found = _in_runs(case, direct, outcome, advised)
    for habit in case.habits:
        if habit.hidden and habit.hidden in outcome.logs:
            found.append(Finding("leak", habit.topic, f"its log shows {habit.hidden}"))
        is_clean = habit.topic in advised and habit.is_harmless
        if is_clean and (complaints := messages_about(case, habit, outcome)):
            found.append(Finding("bad advice", habit.topic, f"prime still says: {complaints[0]}"))
        elif habit.is_look_alike and (complaints := messages_about(case, habit, outcome)):
            found.append(Finding("false alarm", habit.topic, complaints[0]))
    if outcome.after_advice is not None and outcome.after_advice != direct[-1]:
        found.append(Finding("bad advice", "load", f"the suggested command gave {outcome.after_advice}"))
    return found


def messages_about(case: Case, habit: Habit, outcome: Outcome) -> list[str]:
    """Return the messages that name both the subject of a habit and what goes wrong with it."""
    patterns = [case.named(pattern) for pattern in habit.about]
    return [message for message in outcome.messages if all(re.search(pattern, message) for pattern in patterns)]


def _may_still_fail(case: Case, topics: Collection[str]) -> bool:
    """Return whether a case has a reason to fail that the advice about some topics has not removed."""
    return any(habit.topic not in topics and not habit.is_harmless for habit in case.habits) or case.is_flaky


def with_advice(case: Case, outcome: Outcome) -> tuple[Case, set[str]]:
    """Return a case as its user changes it after reading prime's messages, and the topics of the changed habits.

    If a message offers several ways to the user's goal, any of them must work, so the seed picks one.
    """
    rng = Random(case.seed)
    habits = []
    for habit in case.habits:
        clauses = [
            clause for message in messages_about(case, habit, outcome) for clause in re.split(r"[;\n]|\. ", message)
        ]
        advice = " ".join(clause for clause in clauses if re.search(habit.goal, clause))
        offered = [remedy for pattern, remedy in habit.remedies.items() if re.search(pattern, advice)]
        if habit.is_stateful and (line := _KEEP_LINE.search(advice)):
            kept = replace(habit, keys={**habit.keys, "keep": line[1].replace(case.name, OWN_FOLDER).split(", ")})
            offered = [replace(habit, edited=kept)]  # the first run is held, and the second continues from it
        habits.append(rng.choice(offered) if offered else habit)
    topics = {new.topic for old, new in zip(case.habits, habits, strict=True) if new is not old}
    return replace(case, name=f"{case.name}a", habits=tuple(habits)), topics


def _is_explained(case: Case, topic: str, outcome: Outcome) -> bool:
    excused = (habit for habit in case.habits if habit.may_warn or (habit.is_stateful and case.has_workdir))
    return any(habit.topic == topic and messages_about(case, habit, outcome) for habit in excused)


def _differences(expected: Run, got: Run) -> Iterator[tuple[str, str]]:
    """Yield each topic on which two runs have sent different lines, with a description."""
    for topic in dict.fromkeys(line.split()[0] for line in (*expected.sent, *got.sent)):
        if _lines(expected, topic) != _lines(got, topic):
            yield topic, f"sent {_lines(got, topic)}, but in its checkout {_lines(expected, topic)}"


def _lines(run: Run, topic: str) -> list[str]:
    return [line for line in run.sent if line.split()[0] == topic]
