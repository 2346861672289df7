"""The search for an attempt's secrets in its outputs, return value and state (docs/secrets.md#secrets-in-outputs)."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

SHORT_SECRET: Final = 4  # characters. A shorter secret only matches a whole value, because others contain it by chance
LONG_SECRET: Final = 8  # a shorter one does not match inside a word, unless its name suggests a credential
CONTEXT_BYTES: Final = 8  # on each side of a match: enough to tell whether it is part of a word
_CREDENTIAL: Final = re.compile(r"PASS|PW|TOKEN|KEY|SECRET|PIN|AUTH", re.IGNORECASE)
_UUID_GROUP: Final = "[0-9a-fA-F]{4}"


class Sought(NamedTuple):
    """A secret's name and value. in_words: it also matches inside a longer word, number or UUID."""

    name: str
    text: str
    in_words: bool

    def is_in(self, text: str) -> bool:
        """Return whether a text contains this secret."""
        if len(self.text) < SHORT_SECRET:
            return self.text == text.strip()
        return self.text in text and (self.in_words or re.search(_as_word(self.text), text) is not None)

    def forms(self) -> set[bytes]:
        """Return the secret's bytes in a file, and in a JSON string."""
        return {form.encode(errors="replace") for form in (self.text, json.dumps(self.text, ensure_ascii=False)[1:-1])}


def matches_in_words(name: str, text: str) -> bool:
    """Return whether a secret is also recognised inside a longer word, number or UUID."""
    return len(text) >= LONG_SECRET or _CREDENTIAL.search(name) is not None


def sought(secrets: Mapping[str, str], derived: Mapping[str, str]) -> Iterator[Sought]:
    """Yield the secrets by name, then the config values that were derived from them, by key."""
    texts = {name: value.strip() for name, value in secrets.items()}
    for name, text in texts.items():
        yield Sought(name, text, in_words=matches_in_words(name, text))
    for key, value in derived.items():
        if value.strip() not in texts.values():
            yield Sought(f"in the config value {key}", value.strip(), in_words=True)


@dataclass(frozen=True, slots=True)
class SecretSearch:
    """The secrets of an attempt. is_declared: whether a table is in the job's `writes`, which makes its name public."""

    secrets: tuple[Sought, ...] = field(default=(), repr=False)
    is_declared: Callable[[str], bool] = lambda _table: False

    def without_short(self) -> SecretSearch:
        """Return the search for text that prime has added to, where a very short secret could match by chance."""
        return SecretSearch(tuple(one for one in self.secrets if len(one.text) >= SHORT_SECRET), self.is_declared)

    def in_texts(self, texts: Iterable[str]) -> str:
        """Return the name of a secret in one of the texts, or ""."""
        secrets = [one for one in self.secrets if one.text]
        return next((one.name for text in texts for one in secrets if one.is_in(text)), "") if secrets else ""

    def in_bytes(self, data: bytes, start: int, end: int) -> str:
        """Return the name of a secret that begins in `data[start:end]`, or "". The other bytes are its context."""
        for one in self.without_short().secrets:
            for form in one.forms():
                at = data.find(form, start)
                if at >= 0 and not one.in_words:
                    word = re.compile(_as_word(form.decode()).encode()).search(data, at)
                    at = word.start() if word else -1
                if 0 <= at < end:
                    return one.name
        return ""

    @property
    def reach(self) -> int:
        """The number of bytes that `in_bytes` needs after `end`."""
        return CONTEXT_BYTES + max((len(form) for one in self.secrets for form in one.forms()), default=0)


def _as_word(text: str) -> str:
    """Return a pattern for a text outside longer words, numbers and UUIDs. It starts with the text, to be fast."""
    pattern = literal = re.escape(text)
    if text[0].isalnum():
        pattern += rf"(?:(?<!\w{literal})|(?<=\\[nrt]{literal}))"  # in JSON, a line break ends with a letter
    if text[-1].isalnum():
        pattern += r"(?!\w)"
    if text[0].isdigit():
        pattern += rf"(?<!\d\.{literal})"
    if text[-1].isdigit():
        pattern += r"(?!\.\d)"
    if re.fullmatch(_UUID_GROUP, text):
        pattern += rf"(?!(?<={_UUID_GROUP}-{literal})-{_UUID_GROUP})"
    return pattern


def rejection(name: str) -> str:
    """Return the end of a message about data that contains a secret."""
    cure = "read it where it is needed, or if it is a plain setting, move it to `variables` in the project file"
    return f"the secret {name} ({cure})"
