"""Messages that also identify something, such as the cause from which a problem's ID is derived."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple, Self


class Phrase(Enum):
    """An enum whose values are released strings, which IDs, alert keys and scripts depend on.

    Never edit a value. To reword a member, add its display text: `NAME = "released value", "new text"`.
    A third string is the wording that scripts already receive, if that is not the value.
    """

    _value_: str
    text: str
    released: str

    def __new__(cls, value: str, text: str = "", released: str = "") -> Self:
        """Create a member. Both wordings default to its value."""
        member = object.__new__(cls)
        member._value_ = value
        member.text = text or value
        member.released = released or value
        return member

    def fill(self, **facts: object) -> Sentence:
        """Fill in the `{name}` placeholders. A fact can be another sentence."""
        nested = {name: fact for name, fact in facts.items() if isinstance(fact, Sentence)}
        return Sentence(
            self,
            key=self._value_.format_map(facts | {name: fact.key for name, fact in nested.items()}),
            text=self.text.format_map(facts | {name: fact.text for name, fact in nested.items()}),
            released=self.released.format_map(facts | {name: fact.released for name, fact in nested.items()}),
        )


class Sentence(NamedTuple):
    """A filled-in phrase.

    Attributes:
        phrase, key: what logic uses, because they survive a rewording.
        text: what people read in a terminal, the web UI, Slack and the body of an email.
        released: what scripts read in JSON, webhooks, email subjects and piped output.
    """

    phrase: Phrase
    key: str
    text: str
    released: str
