"""Which paths a pattern of `trigger.files` and its `exclude` select. Nothing here reads a folder."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from fnmatch import translate
from typing import Final, NamedTuple

from prime._path_patterns import ANY_DEPTH, PathPatterns, for_fnmatch

UNFINISHED: Final = (".tmp", ".part", ".filepart")
# The names under which common programs write before they rename. They start no run.
TEMPORARY: Final = (
    *("_temporary", "__magic*", "*._COPYING_"),  # Spark and Hadoop
    *("*.partial", "*.crdownload", "*.opdownload", "*.download"),  # rclone and browsers
    "*.gstmp",  # gsutil
    "~$*",  # Microsoft Office
)
_GCLOUD_PARTS: Final = "gcloud/tmp/"  # at the top of a bucket, where gcloud stages the parts of large uploads
VARIABLE: Final = re.compile(r"\{\{ *\.proj\.([A-Za-z_]\w*) *\}\}", re.ASCII)
_IS_TEMPORARY: Final = {name: re.compile(translate(name), re.IGNORECASE).match for name in TEMPORARY}


def split_url(pattern: str) -> tuple[str, str]:
    """Return the protocol of a pattern, "" for a local one, and the rest."""
    protocol, separator, path = pattern.partition("://")
    if not separator or "/" in protocol:
        return "", pattern
    return "" if protocol == "file" else protocol, path


def has_wildcard(text: str) -> bool:
    """Return whether a pattern can match more than itself."""
    return any(character in text for character in "*?[")


def with_variables(text: str, variables: Mapping[str, str]) -> str:
    """Return a text with the value of each `{{ .proj.NAME }}`. An unknown variable stays as it is."""
    return VARIABLE.sub(lambda found: variables.get(found[1], found[0]), text)


class _Part:
    """The part of a pattern between two slashes. Hidden and unfinished names match only if it spells that out."""

    def __init__(self, text: str) -> None:
        self.is_any_depth = text == ANY_DEPTH
        self._match = re.compile(translate(for_fnmatch(text))).match
        self._allows_hidden = text.startswith(".")
        self._ignored = tuple(suffix for suffix in UNFINISHED if not text.lower().endswith(suffix))

    def matches(self, name: str) -> bool:
        is_hidden = name.startswith(".") and not self._allows_hidden
        return not is_hidden and not name.lower().endswith(self._ignored) and self._match(name) is not None


class Matcher(NamedTuple):
    """What a pattern selects inside one folder.

    Attributes:
        parts: the pattern from its first wildcard on.
        places: the positions of the parts that the next name can match.
        excluded: what is left of `exclude` in this folder.
    """

    parts: tuple[_Part, ...]
    places: frozenset[int]
    excluded: PathPatterns

    @property
    def is_recursive(self) -> bool:
        """Whether the pattern has a `**`."""
        return any(part.is_any_depth for part in self.parts)

    def takes_file(self, name: str) -> bool:
        """Return whether a file in this folder is selected."""
        matches = len(self.parts) - 1 in self.places and self.parts[-1].matches(name)
        return matches and not (self.excluded and self.excluded.enter(name).is_complete)

    def inside(self, name: str, *, is_link: bool = False) -> Matcher | None:
        """Return the matcher for a subfolder, or None if nothing in it is selected.

        `**` follows no symbolic link, because links can form a cycle.
        """
        places: set[int] = set()
        for place in self.places:
            part = self.parts[place]
            if place == len(self.parts) - 1 or not part.matches(name):
                continue
            if not part.is_any_depth:
                places |= _places_from(self.parts, place + 1)
            elif not is_link:
                places |= _places_from(self.parts, place)
        excluded = self.excluded.enter(name)
        return Matcher(self.parts, frozenset(places), excluded) if places and not excluded.is_complete else None

    def takes_path(self, path: str) -> bool:
        """Return whether a file is selected, given its path below this folder."""
        folder, slash, rest = path.partition("/")
        if not slash:
            return self.takes_file(path)
        inside = self.inside(folder)
        return inside is not None and inside.takes_path(rest)


def _places_from(parts: tuple[_Part, ...], place: int) -> frozenset[int]:
    """Return a place, and those after it that `**` reaches by matching no folder."""
    return frozenset({place, *(_places_from(parts, place + 1) if parts[place].is_any_depth else ())})


class Pattern:
    """A parsed pattern.

    Attributes:
        protocol: "" for a local pattern.
        root: the path before the first wildcard, without the protocol.
        location: the same with the protocol, as it begins the paths of events.
        can_name_file: it has no wildcard or final slash, so its root is either a folder or one file.
    """

    def __init__(self, text: str) -> None:
        self.protocol, path = split_url(text)
        names = _names(self.protocol, path)
        fixed = next((place for place, name in enumerate(names) if has_wildcard(name)), len(names))
        self.root = "/".join(names[:fixed])
        self.location = f"{self.protocol}://{self.root}" if self.protocol else self.root
        self._wild = [name for name in names[fixed:] if name]
        self.can_name_file = not self._wild and not path.endswith("/")
        if not self._wild or path.endswith("/") or self._wild[-1] == ANY_DEPTH:
            self._wild.append("*")
        self._temporary = [name for name, matches in _IS_TEMPORARY.items() if not any(map(matches, self._wild))]
        self._hides_parts = self.protocol in ("gs", "gcs") and f"/{_GCLOUD_PARTS}" not in f"{path}/"

    def matcher(self, exclude: Iterable[str] = ()) -> Matcher:
        """Return the matcher for the root folder."""
        parts = tuple(map(_Part, self._wild))
        return Matcher(parts, _places_from(parts, 0), self.exclusions(exclude))

    def exclusions(self, exclude: Iterable[str]) -> PathPatterns:
        """Return what is left of the patterns of `exclude` in the root folder.

        A pattern is absolute, or relative to the root. Without a slash, it matches a name at any depth.
        """
        root = self.root.split("/")
        absolute = []
        for text in exclude:
            protocol, path = split_url(text)
            if not protocol and not path.startswith("/"):
                depth = () if "/" in path.rstrip("/") else (ANY_DEPTH,)
                absolute.append((*root, *depth, *_names("", f"/{path}")[1:]))
            elif protocol == self.protocol:
                absolute.append(tuple(_names(protocol, path)))
        patterns = PathPatterns(absolute)
        for name in root:
            if not patterns.is_complete:
                patterns = patterns.enter(name)
        return patterns

    def temporary_name(self, path: str) -> str:
        """Return the temporary name that a selected path matches and the pattern does not spell out, if any."""
        if self._hides_parts and split_url(path)[1].partition("/")[2].startswith(_GCLOUD_PARTS):
            return _GCLOUD_PARTS
        for name in path[len(self.location) :].split("/"):
            for temporary in self._temporary:
                if _IS_TEMPORARY[temporary](name):
                    return temporary
        return ""


def _names(protocol: str, path: str) -> list[str]:
    """Split a path. A file's path is part of its version, so a local one must not depend on the pattern's spelling."""
    first, *others = path.rstrip("/").split("/")
    return [first, *(name for name in others if protocol or name not in {"", "."})]
