"""Which differences between two releases' results for one command line break a script."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass

from agent.cli.common import OK, REFUSED, USAGE
from tests.releases.commands.recorder import Request

CRASHED = None


@dataclass(frozen=True)
class Result:
    """What a command did."""

    code: int | None
    requests: list[Request]
    output: str = ""

    @property
    def fields(self) -> set[tuple[str, str]]:
        """The route and the name of every field that it sent."""
        return {(request.route, name) for request in self.requests for name in request.fields}


def breaks(before: Result, after: Result, old_fields: Collection[tuple[str, str]] = ()) -> Iterator[str]:
    """Describe each breaking change. old_fields: all that the earlier CLI sent for any command line."""
    if _is_newly_accepted(before, after):
        return
    if after.code != before.code:
        yield f"exits with {after.code} instead of {before.code}: {after.output[-300:].strip()}"
        return
    if after.code in (USAGE, REFUSED) and not after.requests:  # it is rejected sooner
        return
    unmatched = list(after.requests)
    for earlier in before.requests:
        request = next((one for one in unmatched if one.extends(earlier)), None)
        if request is None:
            yield _difference(earlier, unmatched)
            return
        unmatched.remove(request)
        for name in request.fields.keys() - earlier.fields.keys():
            if (request.route, name) in old_fields:
                yield f"{request.route} now sets {name}"
    yield from (f"also sends {one.route}" for one in unmatched if not one.is_read)


def _is_newly_accepted(before: Result, after: Result) -> bool:
    if before.code is CRASHED:
        return True
    if before.code == USAGE and after.code == REFUSED:  # the CLI accepts it, but the earlier agent does not
        return len(after.requests) > len(before.requests)
    return before.code in (USAGE, REFUSED) and after.code == OK


def _difference(earlier: Request, requests: list[Request]) -> str:
    fields = next((one.fields for one in requests if one.route == earlier.route), None)
    if fields is None:
        return f"no longer sends {earlier.route}"
    changes = [
        f"{name} is {fields.get(name, 'missing')!r} instead of {value!r}"
        for name, value in earlier.fields.items()
        if (name, value) not in fields.items()
    ]
    return f"{earlier.route}: {', '.join(changes)}"
