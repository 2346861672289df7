"""The reader of a Dockerfile: its image, variables, packages and copied files."""

from __future__ import annotations

import glob
import json
import posixpath
import re
import shlex
from collections.abc import Iterator
from typing import Final, NamedTuple

from agent.project.airflow.setups.repository import joined
from agent.project.airflow.setups.scripts import Script
from agent.project.airflow.setups.setup import IMAGE, Line, Mount, Setup
from agent.project.airflow.setups.words import Known, Value, literal, unquoted, words_of

_WITHOUT_EFFECT: Final = re.compile("USER|LABEL|EXPOSE|CMD|VOLUME|SHELL|HEALTHCHECK|MAINTAINER|STOPSIGNAL|ONBUILD")
_HERE: Final = re.compile(r"""(?<!<)<<-?["']?([A-Za-z_]\w*)["']?""")


class _Instruction(NamedTuple):
    """flags: such as `--from=build`. document: the text of a here-document."""

    line: int
    name: str
    flags: str
    text: str
    document: str


def _instructions(text: str) -> Iterator[_Instruction]:
    lines = ((number, line) for number, line in enumerate(text.split("\n"), 1) if line.strip()[:1] not in ("", "#"))
    for number, line in lines:
        while line.rstrip().endswith("\\"):
            line = line.rstrip()[:-1] + next(lines, (0, ""))[1]
        found = re.fullmatch(r"(\S*)\s*((?:--\S+\s+)*)(.*)", line.strip())
        assert found is not None
        document = []
        if found[1].upper() in ("RUN", "COPY"):
            for end in _HERE.findall(line):
                while (inner := next(lines, (0, end))[1]).strip() != end:
                    document.append(inner)
        yield _Instruction(number, found[1].upper(), found[2], found[3], "\n".join(document))


def read_dockerfile(setup: Setup, arguments: Known, target: str = "") -> None:
    """Read the stage `target` of `setup.dockerfile`, or its last one, and the stages from which that starts."""
    file = setup.dockerfile
    defaults = dict[str, Value]()
    stages: dict[str, tuple[str, list[_Instruction]]] = {}
    for one in _instructions(setup.repository.text(file)):
        if one.name == "FROM" and (words := _words(one.text, {**defaults, **arguments})):
            image, before = stages.get(words[0].lower(), (words[0], []))
            stages[""] = stages[words[-1].lower() if words[1:] else ""] = (image, list(before))
        elif stages:
            stages[""][1].append(one)
        elif one.name == "ARG":
            defaults |= _assigned(one, {**defaults, **arguments}, file)
        else:
            setup.note(f"{file}:{one.line} is ignored; expected FROM IMAGE")
    image, instructions = stages.get(target.lower(), ("", []))
    if IMAGE.search(image):
        setup.start_from(literal(image, file))
    else:
        setup.workdir = "/"
    if setup.is_astro and not image.endswith("-base"):  # the ONBUILD instructions of that image
        setup.copies.append(Mount(setup.context, setup.home))
        setup.installs += [[Line("--requirement", path)] for path in [setup.source_of("requirements.txt")] if path]
        setup.system += re.findall(r"(?m)^[a-z]\S*", setup.repository.text(setup.source_of("packages.txt")))
    known = defaults | _of_image(setup) | dict(arguments)
    for one in instructions:
        if one.name == "ARG":
            known |= _assigned(one, known | setup.env, file) | dict(arguments)
        else:
            _read(setup, one, known | setup.env)


def _of_image(setup: Setup) -> dict[str, Value]:
    """Return the variables that the image of Airflow sets."""
    found = {"AIRFLOW_HOME": setup.home, "HOME": "/home/airflow", "PYTHONPATH": ""}
    if setup.image is not None:
        version = re.search(r"airflow:(?:slim-)?(\d+\.\d+\.\d+)", setup.image.text)
        found["AIRFLOW_VERSION"] = version[1] if version else "0"  # a pin to it only keeps the image's Airflow
    return {name: literal(text) for name, text in found.items()}


def _read(setup: Setup, one: _Instruction, known: Known) -> None:
    file = setup.dockerfile
    match one.name:
        case "ENV":
            setup.env |= _assigned(one, known, file)
        case "WORKDIR":
            setup.workdir = setup.in_image(unquoted(one.text, known).text)
        case "ENTRYPOINT":
            setup.start = [(file, one.line, _json(one.text) or ["sh", "-c", one.text])]
        case "RUN":
            is_script = re.fullmatch(r"\s*(\S*sh\b[\w -]*)?", _HERE.sub("", one.text))
            text = shlex.join(_json(one.text)) or (f"{one.text}\n{one.document}" if is_script else one.text)
            Script(setup, known, file, setup.context).read(text, one.line)
        case "COPY" | "ADD" if "--from" in one.flags or one.document:
            setup.system += [] if "astral-sh/uv" in one.flags else [f"files copied at {file}:{one.line}"]
        case "COPY" | "ADD" if words := _words(one.text, known):
            for source in words[:-1]:
                _copy(setup, source, words[-1], f"{file}:{one.line}")
        case name if not _WITHOUT_EFFECT.fullmatch(name):
            setup.note(f"{file}:{one.line} is ignored, because prime does not recognize the instruction")


def _json(text: str) -> list[str]:
    """Return the words of an instruction in the JSON form; [] if it has the other form."""
    try:
        return list(map(str, json.loads(text))) if text.startswith("[") else []
    except ValueError, RecursionError:
        return []


def _words(text: str, known: Known) -> list[str]:
    return [unquoted(word, known).text for word in _json(text) or words_of(text)]


def _assigned(one: _Instruction, known: Known, file: str) -> dict[str, Value]:
    """Return the variables of `A=1 B=2`, or of the older form `ENV A 1`."""
    pairs = [word.split("=", 1) for word in words_of(one.text)]
    if one.name == "ENV" and pairs and len(pairs[0]) == 1:
        pairs = [one.text.split(None, 1)]
    return {name: unquoted(rest[0], known, file) for name, *rest in pairs if rest}


def _copy(setup: Setup, pattern: str, target: str, place: str) -> None:
    root = setup.repository.root
    path = setup.in_image(target)
    matches = glob.glob(joined(setup.context, pattern.lstrip("/")), root_dir=root)  # noqa: PTH207  takes any pattern
    sources = sorted(filter(setup.repository.has, matches))
    if not sources or "$" in target:
        setup.note(f"{place} is ignored, because {target if sources else posixpath.basename(pattern)} is not found")
        return
    folders = (setup.home, setup.workdir, f"{setup.home}/dags", "/tmp", "/opt")  # noqa: S108  of the image
    is_folder = target.endswith(("/", ".")) or len(sources) > 1 or path in folders
    for source in sources:
        is_inside = is_folder and (root / source).is_file()
        setup.copies.append(Mount(source, joined(path, posixpath.basename(source)) if is_inside else path))
