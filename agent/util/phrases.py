"""Messages that also identify something, such as the cause from which a problem's ID is derived."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple, Self


class Phrase(Enum):
    """An enum whose values are released strings, which IDs, alert keys and scripts depend on.

    Never edit a value. To reword a member, add its display text: `NAME = "released value", "new text"`.
    """

    _value_: str
    text: str

    def __new__(cls, value: str, text: str = "") -> Self:
        """Create a member. Its display text defaults to its value."""
        member = object.__new__(cls)
        member._value_ = value
        member.text = text or value
        return member

    def fill(self, **facts: object) -> Sentence:
        """Fill in the `{name}` placeholders. A fact can be another sentence."""
        keys = {name: fact.key if isinstance(fact, Sentence) else fact for name, fact in facts.items()}
        texts = {name: fact.text if isinstance(fact, Sentence) else fact for name, fact in facts.items()}
        return Sentence(self, self._value_.format_map(keys), self.text.format_map(texts))


class Sentence(NamedTuple):
    """A filled-in phrase. Logic uses `phrase` and `key`, which survive a rewording; `text` is only for display."""

    phrase: Phrase
    key: str
    text: str
