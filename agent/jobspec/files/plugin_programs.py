"""The programs of a plugin: files that its instances get unchanged, in `in/.prime-plugin/`.

The key `programs` lists their paths. A client reads them and appends their content to the plugin's text, as a second
YAML document. That text is all that an agent needs, so the run table stores it like that of any other plugin.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from agent.jobspec.files.instance import INSTANCE_NAME
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.limits import asset_problems, leaves_folder
from agent.jobspec.yaml_document import Problems, compose, shorten

KEY: Final = "programs"
SEPARATOR: Final = "\n--- # programs\n"
BYTES_MAX: Final = 768 * 1024  # of all programs of a plugin (P12)


def listed_programs(text: str) -> tuple[str, tuple[str, ...]]:
    """Return the name of a plugin and the paths of its programs, as far as they are valid. Raises nothing."""
    problems = Problems()
    reader = Reader.of_document(compose(text, "", problems), "", Reading(problems, {}))
    name = reader.string("name", "", pattern=INSTANCE_NAME)
    return name, tuple(path for path in reader.strings(KEY) if name and not leaves_folder(path))


def with_programs(text: str, programs: Mapping[str, str]) -> str:
    """Return the text of a plugin with the content of its programs, by path."""
    return f"{text}{SEPARATOR}{msgspec.json.encode(programs).decode()}\n" if programs else text


def read_programs(reader: Reader, name: str, appended: str) -> dict[str, str]:
    """Return the content of the programs that the plugin `name` lists, by path. appended: the text after SEPARATOR."""
    paths = reader.strings(KEY)
    try:
        contents = msgspec.json.decode(appended or "{}", type=dict[str, str])
    except (msgspec.DecodeError, UnicodeError) as error:
        reader.problem(
            KEY, f"expected a JSON object of paths and content after the line `{SEPARATOR.strip()}`: {error}"
        )
        return {}
    wrong = list(asset_problems(paths, noun="program"))
    missing = [f"plugins/{name}/{shorten(path)} does not exist" for path in paths if path not in contents]
    programs = {path: contents[path] for path in paths if path in contents}
    for message in wrong or missing:
        reader.problem(KEY, message)
    if (size := sum(len(text.encode()) for text in programs.values())) > BYTES_MAX:
        reader.problem(KEY, f"the programs total {size} bytes, above the limit of {BYTES_MAX}; use `files` in the jobs")
    return programs
