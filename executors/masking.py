"""The masking of secrets in output (docs/design/access.md). The supervisor imports this file: standard library only.

Each byte of an occurrence of a sought text is *covered*, also where occurrences overlap. Each run of covered bytes
becomes `***`. Line ends stay, so a value of three lines becomes three lines of stars.

Callers choose the values with `maskable`. A short one is covered only where it is a whole word.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator
from typing import Final

from executors.secret_forms import credentials_in, encodings_of

MASK: Final = b"***"
CHARACTERS_MIN: Final = 8  # shorter values would occur by chance, and their masks would give them away
CREDENTIAL_CHARACTERS_MIN: Final = 4  # of a value whose name says that it is a password
CUT_BYTES_MIN: Final = 4  # of the beginning of a value, if the output ends with it
LINES_MAX: Final = 1000  # lines of values that are also sought alone: each costs a search of all output (P12)
PARTS_MAX: Final = 100  # the same for credentials inside values
STEP_BYTES: Final = 512  # longer input is searched for one text at a time, if the caller wants steps

_WORD_BYTES: Final = 4  # the format "I" of a memoryview
_STRIDE_BYTES: Final = 20  # from one sampled word to the next
_SAMPLED_MIN: Final = 12  # so many searches cost as much as the samples
_LINE_ENDS: Final = b"\r\n"
_IN_LINE: Final = re.compile(rb"[^\r\n]+")
_CREDENTIAL: Final = re.compile(r"(?:^|_)(?:PASS|PWD|PW|PIN)$|(?:PASSWORD|PASSWD|SECRET|TOKEN|API_KEY)$")
_WORD_START: Final = re.compile(r"(?<=[a-z0-9])(?=[A-Z])")

Span = tuple[int, int]


def maskable(secrets: Iterable[tuple[str, str]]) -> tuple[str, ...]:
    """Return the values to mask among (name, value) pairs, sorted: the long ones, and the short credentials."""
    values = {value for name, value in secrets if _is_long(value) or (_is_short(value) and is_credential(name))}
    return tuple(sorted(values))


def is_credential(name: str) -> bool:
    """Return whether the last word of a secret's name says that it is a password, as in DB_PASS or dbPass."""
    return _CREDENTIAL.search(_WORD_START.sub("_", name).upper()) is not None


def _is_long(value: str) -> bool:
    return len(value) >= CHARACTERS_MIN and bool(value.strip())


def _is_short(value: str) -> bool:
    return len(value.strip()) >= CREDENTIAL_CHARACTERS_MIN and len(value) < CHARACTERS_MIN


def long_values(values: Iterable[str]) -> tuple[str, ...]:
    """Return the values that are masked even inside a word, sorted."""
    return tuple(sorted(set(filter(_is_long, values))))


def sought_words(values: Iterable[str]) -> frozenset[bytes]:
    """Return the texts that stand for the short ones among these values, unless they are part of a longer word."""
    short = {value.strip() for value in values if _is_short(value.strip())}
    forms = {form for text in short for form in (text, *encodings_of(text))}
    return frozenset(form.encode(errors="replace") for form in forms if len(form) >= CREDENTIAL_CHARACTERS_MIN)


def sought_texts(values: Iterable[str]) -> frozenset[bytes]:
    """Return the texts that stand for these values: each in its common forms, the credentials in it, its long lines.

    Lines count alone because a logger may put a prefix before each, and a pod's other stream may come between them.
    """
    wholes = long_values(values)
    parts = long_values(part for value in wholes for part in credentials_in(value))[:PARTS_MAX]
    texts: set[str] = set()
    lines: list[str] = []
    for value in sorted(long_values([*wholes, *parts]), key=len):  # a key comes before a bundle of certificates
        text = value.strip() if len(value.strip()) >= CHARACTERS_MIN else value
        unix = text.replace("\r\n", "\n")
        texts |= {text, unix, unix.replace("\n", "\r\n"), text.replace("\n", "\r\n"), *encodings_of(text)}
        if "\n" in unix and len(lines) < LINES_MAX:
            lines += long_values(line.strip() for line in unix.split("\n"))
    return frozenset(text.encode(errors="replace") for text in (*texts, *lines[:LINES_MAX]))


def mask_text(text: str, values: Iterable[str]) -> str:
    """Return a whole text with its secrets masked."""
    masker = Masker(values)
    return (masker.feed(text.encode(errors="replace")) + masker.finish()).decode(errors="replace")


class _Sieve:
    """A quick choice of the texts that can be in some data, from samples of the data.

    An occurrence of a long text contains a whole sampled word, which begins in the text's first `_STRIDE_BYTES`.
    """

    def __init__(self, texts: frozenset[bytes]) -> None:
        long = {text for text in texts if len(text) >= _STRIDE_BYTES + _WORD_BYTES - 1}
        sampled = long if len(long) >= _SAMPLED_MIN else set()
        self._others = texts - sampled
        self._by_word: dict[int, list[bytes]] = {}
        for text in sampled:
            for at in range(_STRIDE_BYTES):
                self._by_word.setdefault(int.from_bytes(text[at : at + _WORD_BYTES], sys.byteorder), []).append(text)

    def candidates(self, data: bytes) -> frozenset[bytes]:
        """Return the texts that the data may contain."""
        if not self._by_word:
            return self._others
        words = memoryview(data)[: len(data) - len(data) % _WORD_BYTES].cast("I")[:: _STRIDE_BYTES // _WORD_BYTES]
        return self._others.union(*(self._by_word[word] for word in self._by_word.keys() & words))


class Masker:
    """The filter for one stream. Its results together are the same however the input is split.

    It holds back only bytes that the next input may still cover, so fewer than the longest text has.
    """

    def __init__(self, values: Iterable[str]) -> None:
        values = tuple(values)
        self._texts = sought_texts(values)
        self._sieve = _Sieve(self._texts)
        self._words = sought_words(values)
        self._awaited = self._texts | {word + b"\0" for word in self._words}  # a word's next byte decides about it
        self._multiline = [text for text in self._awaited if b"\n" in text]
        self._before = b""  # the byte before the tail
        self._tail = b""  # the longest end of the input that is the beginning of a text
        self._returned = 0  # bytes of the tail that are dealt with
        self._in_mask = False  # the last result ended with a mask, which may continue

    def feed(self, data: bytes) -> bytes:
        """Take the next bytes. Return all masked output that is certain by now."""
        data = self._tail + data
        begun = _begun_at(data, self._multiline if data.endswith(b"\n") else self._awaited)
        return self._advance(data, self._occurrences(data, self._sieve.candidates(data)), begun)

    def feed_in_steps(self, data: bytes) -> Iterator[bytes]:
        """Like `feed`, for an event loop: unlucky values take seconds. Yields b"" after each step, then the result."""
        if len(self._tail) + len(data) <= STEP_BYTES:
            yield self.feed(data)
            return
        data = self._tail + data
        found = list[Span]()
        begun = len(data)
        candidates = self._sieve.candidates(data)
        for text in self._awaited:
            if text in candidates:
                found += self._occurrences(data, [text])
            begun = min(begun, _begun_at(data, [text]))
            yield b""
        yield self._advance(data, found, begun)

    def _advance(self, data: bytes, found: list[Span], begun: int) -> bytes:
        """Return the output that is certain, and keep the data from `begun` on."""
        spans = _merged([*found, *self._whole_words(data)])
        end = _certain_until(data, spans, max(begun, self._returned))
        result = self._masked(data, spans, end)
        self._before = data[begun - 1 : begun] if begun else self._before
        self._tail = data[begun:]
        self._returned = end - begun
        return result

    def finish(self) -> bytes:
        """Return the rest at the end of the stream. The beginning of a value is masked: its writer was interrupted."""
        data = self._tail
        result = self._masked(data, [(0, len(data))] if len(data) >= CUT_BYTES_MIN else [], len(data))
        self._tail = self._before = b""
        self._returned = 0
        self._in_mask = False
        return result

    def _occurrences(self, data: bytes, texts: Iterable[bytes]) -> list[Span]:
        """Return the places of these texts that are not wholly returned yet."""
        found = []
        returned = self._returned
        for text in texts:
            size = len(text)
            start = data.find(text, returned - size + 1 if returned >= size else 0)
            while start >= 0:
                last = data.rfind(text, start, start + 2 * size)  # skips the overlaps of a text such as "aaaaaaaa"
                found.append((start, last + size))
                start = data.find(text, last + 1)
        return found

    def _whole_words(self, data: bytes) -> Iterator[Span]:
        """Yield the places of the short values that are not part of a longer word or number."""
        for word in self._words:
            start = data.find(word)
            while 0 <= start < len(data) - len(word):
                end = start + len(word)
                before = data[start - 1 : start] if start else self._before
                continues_left = bool(before) and (before + word[:1]).isalnum()
                if not (continues_left or data[end - 1 : end + 1].isalnum()):
                    yield start, end
                start = data.find(word, start + 1)

    def _masked(self, data: bytes, spans: list[Span], end: int) -> bytes:
        """Return the output for the data from the first byte that is not returned yet up to `end`."""
        parts = []
        at = self._returned
        for start, stop in spans:
            if start >= end:
                break
            if start > at:
                parts.append(data[at:start])
                at = start
                self._in_mask = False
            if stop > at:
                masks = _IN_LINE.sub(MASK, data[at:stop])
                parts.append(masks.removeprefix(MASK) if self._in_mask else masks)
                at = stop
                self._in_mask = masks.endswith(MASK)
        if end > at:
            parts.append(data[at:end])
            self._in_mask = False
        return b"".join(parts)


def _merged(found: list[Span]) -> list[Span]:
    """Return the runs of bytes that these places cover, in order."""
    spans: list[Span] = []
    for start, end in sorted(found):
        if spans and start <= spans[-1][1]:
            spans[-1] = (spans[-1][0], max(end, spans[-1][1]))
        else:
            spans.append((start, end))
    return spans


def _begun_at(data: bytes, texts: Iterable[bytes]) -> int:
    """Return the first position from which the data are the beginning of a text; their length if there is none."""
    first = len(data)
    for text in texts:
        start = data.find(text[0], max(0, len(data) - len(text) + 1), first)
        while start >= 0 and not text.startswith(memoryview(data)[start:]):
            start = data.find(text[0], start + 1, first)
        if start >= 0:
            first = start
    return first


def _certain_until(data: bytes, spans: list[Span], end: int) -> int:
    """Return the first position from `end` on whose output depends on later input: it is no line end, nor covered."""
    for start, stop in [*spans, (len(data), len(data))]:
        while end < start and data[end] in _LINE_ENDS:
            end += 1
        if end < start:
            break
        end = max(end, stop)
    return end
