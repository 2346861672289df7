"""Which error lines say the same, although they differ in numbers, names and times."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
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
    """Return the words of a line, with one ANY for each stretch of quoted texts, numbers, times, paths and ids.

    `Cannot write shop.orders at 02:00` becomes `cannot write * at *`.
    """
    text = _MODULES.sub("", line).lower()
    text = _QUOTED.sub(f" {ANY} ", text)
    words = []
    for part in _SEPARATORS.split(text):
        word = part.strip(".:!?-")
        if _VARIABLE.search(word) or word in _DAYS:
            words.append(ANY)
        elif word:
            words.append(word)
    return _merge_wildcards(words)[:WORDS_MAX]


def common_patterns(lines: Sequence[tuple[str, str]]) -> Steps[list[Pattern]]:
    """Return a pattern for each (job, line). Equal patterns mean one cause.

    A plain word can be a name too. It counts as one if it is a part of the job's name, or if several lines differ only
    in this word. Each line gets that of its possible patterns which most jobs share.
    """
    exact: dict[str, Pattern] = {}
    for _job, line in lines:
        if line not in exact:
            exact[line] = pattern_of(line)
            yield
    wider = yield from _wider_patterns(set(exact.values()))

    candidates: dict[tuple[str, Pattern], list[Pattern]] = {}
    job_counts = Counter[Pattern]()
    for job, line in lines:
        pattern = exact[line]
        if (job, pattern) not in candidates:
            possible = (pattern, _without_name(pattern, job), *wider[pattern])
            candidates[job, pattern] = list(dict.fromkeys(possible))
            job_counts.update(candidates[job, pattern])
        yield

    chosen = []
    for job, line in lines:
        most_shared = max(candidates[job, exact[line]], key=job_counts.__getitem__)
        chosen.append(most_shared)
        yield
    return chosen


def _wider_patterns(patterns: Collection[Pattern]) -> Steps[dict[Pattern, list[Pattern]]]:
    """Return for each pattern its forms with one more ANY that at least VARIANTS_MIN of the patterns have.

    ANY is the wildcard `*`. If three lines differ only in the last word of `no rows for berlin`, each gets `no rows for
    *`.
    """
    counts = Counter[Pattern]()
    for pattern in patterns:
        counts.update(_without_one_word(pattern))
        yield
    wider = {}
    for pattern in patterns:
        wider[pattern] = [form for form in _without_one_word(pattern) if counts[form] >= VARIANTS_MIN]
        yield
    return wider


def differ_in_words(lines: Iterable[tuple[str, str]]) -> bool:
    """Return whether some (job, line) of one cause differ in a plain word that is no part of their jobs' names."""
    patterns = set()
    without_names = set()
    for job, line in lines:
        if line:
            pattern = pattern_of(line)
            patterns.add(pattern)
            without_names.add(_without_name(pattern, job))
    return len(patterns) > 1 and len(without_names) > 1  # they must differ both with and without the jobs' names


def _without_one_word(pattern: Pattern) -> Iterator[Pattern]:
    """Yield a pattern once for each of its words, with ANY in place of that word and of a neighbouring ANY.

    ANY is the wildcard `*`. Without `rows`, the pattern `it has only * rows today` becomes `it has only * today`.
    """
    word_count = len(pattern) - pattern.count(ANY)
    if word_count <= VARIANTS_MIN:  # enough words must stay to tell causes apart
        return
    for index, word in enumerate(pattern):
        if word == ANY:
            continue
        before = pattern[:index]
        after = pattern[index + 1 :]
        if before and before[-1] == ANY:
            before = before[:-1]
        if after and after[0] == ANY:
            after = after[1:]
        yield (*before, ANY, *after)


def _without_name(pattern: Pattern, job: str) -> Pattern:
    """Return a pattern with ANY for the name of a job and its parts, such as `load` and `orders` of `load-orders`."""
    name = job.lower()
    parts = {name, *_NAME_PARTS.findall(name)}
    if parts.isdisjoint(pattern):
        return pattern
    return _merge_wildcards(ANY if word in parts else word for word in pattern)


def _merge_wildcards(words: Iterable[str]) -> Pattern:
    """Return some words with a single ANY wherever several follow each other."""
    merged = []
    previous = ""
    for word in words:
        if word != ANY or previous != ANY:
            merged.append(word)
        previous = word
    return tuple(merged)
