"""What shell commands install and export. None of them is run, and their conditions are not evaluated."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from typing import Final

from agent.project.airflow.settings import is_for_tasks
from agent.project.airflow.setups import pip
from agent.project.airflow.setups.setup import Line, Setup
from agent.project.airflow.setups.words import Known, Value, commands_of, literal, unquoted

DEPTH_MAX: Final = 3  # of scripts that call scripts
INDEX_VARIABLES: Final = {
    **dict.fromkeys(("PIP_INDEX_URL", "UV_INDEX_URL", "UV_DEFAULT_INDEX"), "--index-url"),
    **dict.fromkeys(("PIP_EXTRA_INDEX_URL", "UV_EXTRA_INDEX_URL", "UV_INDEX"), "--extra-index-url"),
    "PIP_FIND_LINKS": "--find-links",
    "PIP_CONSTRAINT": "--constraint",
}
_PIP: Final = re.compile(r"(.*/|-m)?pip[\d.]*|\$\{PIP\w*\}")
_FROM_PROJECT: Final = (("uv", "sync"), ("uv", "export"), ("poetry", "install"), ("poetry", "export"))
_SYSTEM: Final = ("apt-get", "apt", "yum", "dnf", "microdnf", "apk", "conda", "npm", "pipx", "playwright")


class Script:
    """The reader of the commands in one file. folder: where the files are that no mount explains."""

    def __init__(self, setup: Setup, known: Known, file: str, folder: str, depth: int = 0) -> None:
        self._setup = setup
        self._known = dict(known)
        self._file = file
        self._folder = folder
        self._depth = depth
        self._in_other_environment = self.exports_all = False
        self.exported: dict[str, Value] = {}

    def read(self, text: str, line: int = 1) -> dict[str, Value]:
        """Add what a script installs, and return what it exports. The value of a conditional export is unknown."""
        conditions = 0
        for before, words in commands_of(text):
            while words and words[0] in ("if", "then", "else", "elif", "fi", "case", "esac", "do", "{", "!"):
                conditions += {"if": 1, "case": 1, "fi": -1, "esac": -1}.get(words.pop(0), 0)
            is_export = self.exports_all or words[:1] == ["export"]
            words = words[1:] if words[:1] in (["export"], ["env"]) else words
            while words and (found := re.fullmatch(r"(?s)(\w+)=(.*)", words[0])):
                value = unquoted(found[2], self._known, self._file)
                self._known[found[1]] = value._replace(full=None) if conditions else value
                self.exported |= {found[1]: self._known[found[1]]} if is_export else {}
                del words[0]
            earlier = dict(self.exported)
            self.run([part for word in words for part in self._split(word)], line + before)
            if not conditions:
                continue
            for name, value in self.exported.items() - earlier.items():
                self.exported[name] = value._replace(full=None)
        return self.exported

    def _split(self, word: str) -> list[str]:
        text = unquoted(word, self._known).text
        return text.split() if word.startswith("$") else [text]

    def run(self, words: Sequence[str], line: int) -> None:
        """Add what one command installs."""
        names = list(map(posixpath.basename, words))
        if not words or names[0] in ("echo", "printf", "chmod", "chown", "rm", "sed", "cp", "mv"):
            return
        if names[-1] in ("activate", "deactivate"):
            self._in_other_environment = names[-1] == "activate"
        elif names[0] == "set" and (found := re.search(r" ([-+])(o allexport|\w*a)", " ".join(words))):
            self.exports_all = found[1] == "-"
        elif tool := next((name for name in names[:3] if name in _SYSTEM), None):
            action, *packages = [word for word in words[names.index(tool) + 1 :] if word[:1] != "-"] or [""]
            self._setup.system += packages if action in ("install", "add") else ()
        elif (at := next((at for at, word in enumerate(words) if _PIP.fullmatch(word)), None)) is not None:
            self._pip(words, at, f"{self._file}:{line}")
        elif (names[0], *words[1:2]) in _FROM_PROJECT:
            self._choose_extras(" ".join(words))
        elif self._depth < DEPTH_MAX:
            self._follow(words, line)

    def _choose_extras(self, command: str) -> None:
        """Add the extras and groups of a command such as `uv sync --extra aws --group etl`."""
        chosen = re.findall(r"--all-(?:extras|groups)", command)
        for names in re.findall(r" (?:--extras?|-E|--(?:only-)?group|--with|--only)((?:[ =,]\w[\w.-]*)+)", command):
            chosen += re.split("[ =,]", names[1:])
        project = self._setup.source_of("pyproject.toml") or self._setup.beside("pyproject.toml")
        if chosen and project:
            self._setup.extras.update(chosen)
            self._setup.installs.append([Line("--requirement", project)])

    def _pip(self, words: Sequence[str], at: int, place: str) -> None:
        has_own_python = any(re.search(r"env[^/]*/bin/|/opt/dbt[^/]*/bin/", word) for word in words)
        if self._setup.image is not None and (has_own_python or self._in_other_environment):
            self._setup.system.append(f"the virtual environment at {place}")
        elif "xargs" in words[:at]:
            self._setup.note_unread(place, "this `pip install` is ignored, because its packages come from xargs")
        else:
            pip.read_command(self._setup, [*words[at + 1 :], *index_options(self._known)], place, self._folder)

    def _follow(self, words: Sequence[str], line: int) -> None:
        """Read the script of `bash -c SCRIPT`, or a file of the repository that the command runs."""
        setup = self._setup
        file = ""
        is_sourced = words[0] in (".", "source")
        if len(words) > 1 and re.fullmatch(r"-\w*c", words[-2]):
            file = self._file
            text = words[-1]
        elif script := words[-1] if is_sourced else next((word for word in words[:3] if word.endswith(".sh")), ""):
            file = setup.source_of(script)
            text = setup.repository.text(file)
            line = 1
        if file:
            inner = Script(setup, self._known, file, self._folder, self._depth + 1)
            inner.exports_all = is_sourced and self.exports_all
            exported = inner.read(text, line)
            self.exported |= exported
            self._known |= exported


def read_start(setup: Setup) -> None:
    """Add what the entrypoint and the command of Airflow's containers install and export."""
    known = {"AIRFLOW_HOME": literal(setup.home), "PYTHONPATH": literal(""), **setup.env}
    for file, line, words in setup.start:
        script = Script(setup, known, file, posixpath.dirname(file))
        script.run(words, line)
        for name, value in script.exported.items():
            if value.full is not None and name != "AIRFLOW_HOME":  # relative paths start at the home
                setup.env[name] = value
                setup.exported.add(name)
            elif is_for_tasks(name) and not (setup.capture and name in setup.capture.environment):
                setup.note(f"{value.file} sets {name}, which was not copied; if tasks need it, add it to prime.yaml")


def index_options(known: Known) -> list[str]:
    """Return the options that pip and uv take from these variables."""
    named = ((option, known[name].text) for name, option in INDEX_VARIABLES.items() if name in known)
    return [f"{option}={url}" for option, urls in named for url in urls.split()]
