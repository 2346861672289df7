"""Which error lines say the same, although they differ in numbers, names and times."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Final

from agent.util.pacing import Steps

ANY: Final = "*"
KEPT_MAX: Final = 20_000  # patterns in memory (P12)
WORDS_MAX: Final = 30  # of a line that count
VARIANTS_MIN: Final = 3  # different words at one place of a line, from which on that place holds a name
_QUOTED: Final = re.compile(r"""(?<!\w)(["'`]).*?\1(?!\w)""")
_MODULES: Final = re.compile(r"(?<![\w.])(?:[a-z_]\w*\.)+(?=[A-Z][a-z]\w*:)")  # before the name of an exception
_SEPARATORS: Final = re.compile(r"[\s,;=()\[\]{}<>]+")
_VARIABLE: Final = re.compile(r"[\d_/\\@*]|\w[.:]\w|^[a-f]{8,}$")
_DAYS: Final = frozenset({"mon", "tue", "wed", "thu", "fri", "sat", "sun", "am", "pm"})
_NAME_PARTS: Final = re.compile(r"[a-z]+")

Pattern = tuple[str, ...]


@lru_cache(maxsize=KEPT_MAX)
def pattern_of(line: str) -> Pattern:
    """Return the words of a line, with one ANY for each stretch of quoted texts, numbers, times, paths and ids."""
    words: list[str] = []
    for part in _SEPARATORS.split(_QUOTED.sub(f" {ANY} ", _MODULES.sub("", line).lower())):
        word = part.strip(".:!?-")
        word = ANY if _VARIABLE.search(word) or word in _DAYS else word
        if word and (word != ANY or words[-1:] != [ANY]):
            words.append(word)
    return tuple(words[:WORDS_MAX])


def common_patterns(lines: Sequence[tuple[str, str]]) -> Steps[list[Pattern]]:
    """Return a pattern for each (job, line). Equal patterns mean one cause.

    A plain word can be a name too. It counts as one if it is a part of the job's name, or if several lines differ only
    in this word. Each line gets that of its possible patterns which most jobs share.
    """
    patterns: dict[str, Pattern] = {}
    for _job, line in lines:
        if line not in patterns:
            patterns[line] = pattern_of(line)
            yield
    variants = Counter[Pattern]()
    for pattern in set(patterns.values()):
        variants.update(_without_one_word(pattern))
        yield
    general: dict[Pattern, list[Pattern]] = {}
    choices: dict[tuple[str, Pattern], list[Pattern]] = {}
    jobs = Counter[Pattern]()
    for job, line in lines:
        pattern = patterns[line]
        if pattern not in general:
            general[pattern] = [other for other in _without_one_word(pattern) if variants[other] >= VARIANTS_MIN]
        if (job, pattern) not in choices:
            choices[job, pattern] = list(dict.fromkeys((pattern, _without_name(pattern, job), *general[pattern])))
            jobs.update(choices[job, pattern])
        yield
    found = []
    for job, line in lines:
        found.append(max(choices[job, patterns[line]], key=jobs.__getitem__))
        yield
    return found


def differ_in_words(lines: Iterable[tuple[str, str]]) -> bool:
    """Return whether some (job, line) of one cause differ in a plain word that is no part of their jobs' names."""
    found = [(job, pattern_of(line)) for job, line in lines if line]
    return len({pattern for _job, pattern in found}) > 1 and len({_without_name(one, job) for job, one in found}) > 1


def _without_one_word(pattern: Pattern) -> Iterator[Pattern]:
    if len(pattern) - pattern.count(ANY) > VARIANTS_MIN:  # enough words must stay to tell causes apart
        for at, word in enumerate(pattern):
            if word != ANY:
                before = pattern[:at]
                after = pattern[at + 1 :]
                yield (*before[: at - (before[-1:] == (ANY,))], ANY, *after[after[:1] == (ANY,) :])


def _without_name(pattern: Pattern, job: str) -> Pattern:
    names = {job.lower(), *_NAME_PARTS.findall(job.lower())}
    return pattern if names.isdisjoint(pattern) else _joined(tuple(ANY if word in names else word for word in pattern))


def _joined(pattern: Pattern) -> Pattern:
    return tuple(word for at, word in enumerate(pattern) if word != ANY or pattern[at - 1 : at] != (ANY,))
