"""The readers for MWAA and Composer: the startup script, Terraform's files, and the uploads to the bucket."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from agent.project.airflow.setups import pip
from agent.project.airflow.setups.repository import joined
from agent.project.airflow.setups.scripts import Script
from agent.project.airflow.setups.setup import COMPOSER_HOME, MWAA_HOME, OFFICIAL_HOME, Mount, Setup
from agent.project.airflow.setups.words import Value, commands_of, literal, read_variables, unquoted

SEARCHED_MAX: Final = 2000  # files
_SIGNS: Final = {
    COMPOSER_HOME: "google_composer_environment|gcloud composer",
    MWAA_HOME: "aws_mwaa_environment|aws mwaa",
    OFFICIAL_HOME: "apache/airflow:",
}
_BLOCKS: Final = "env_variables|pypi_packages|airflow_config_overrides|airflow_configuration_options"


def texts(setup: Setup) -> Iterator[str]:
    """Yield the texts of the code and the settings of a repository."""
    return map(setup.repository.text, setup.nearest(r".*\.(py|sh|tf|json|ya?ml|cfg|txt|env)")[:SEARCHED_MAX])


def named_home(setup: Setup) -> str:
    """Return the home of Airflow that the files of a repository name most, by its path or by its service."""
    counts = dict.fromkeys(reversed(_SIGNS), 0)
    for text in texts(setup):
        for home, signs in _SIGNS.items():
            counts[home] += any(sign in text for sign in (home, *signs.split("|")))
    return max(counts, key=counts.__getitem__)


def read_managed(setup: Setup) -> None:
    """Add the variables and packages of a managed Airflow."""
    repository = setup.repository
    for file in setup.nearest(r"startup\.sh")[:1]:
        known = {"AIRFLOW_HOME": literal(setup.home), **setup.env}
        exported = Script(setup, known, file, posixpath.dirname(file)).read(repository.text(file))
        setup.env |= exported
        setup.exported.update(exported)
        setup.note(f"{file} is not executed; only its exports and Python packages were copied")
    for file in setup.nearest(r".*\.tf"):
        if re.search(r'resource "(google_composer|aws_mwaa)_environment"', repository.searched(file)):
            _read_terraform(setup, file)
            break
    setup.env |= read_variables(repository, setup.beside("variables.env"))  # of `composer-dev`


def _read_terraform(setup: Setup, file: str) -> None:
    text = setup.repository.text(file)
    for block in re.finditer(rf"(?ms)^[ \t]*({_BLOCKS})\s*=\s*(?:\{{(.*?)\}}\s*$)?", text):
        for number, line in enumerate((block[2] or block[0]).split("\n"), text.count("\n", 0, block.start()) + 1):
            entry = re.fullmatch(r'\s*"?([\w.-]+)"?\s*[=:]\s*(?:"([^"\\$]*)"|(\w+)|\S.*?),?\s*(#.*|//.*)?', line)
            if entry is None:
                if line.strip()[:1] not in ("", "#", "/"):
                    setup.note(f'{file}:{number} is ignored; expected lines such as NAME = "VALUE"')
                continue
            name = entry[1]
            value = entry[3] or entry[2]
            if block[1] == "pypi_packages":
                pip.read_command(setup, ["install", name + (value or "")], f"{file}:{number}", ".")
            else:
                setting = "AIRFLOW__" + re.sub(r"[-.]", "__", name, count=1).upper()
                setup.env[name if block[1] == "env_variables" else setting] = Value(value or "", value, file)


def uploads(setup: Setup) -> Iterator[Mount]:
    """Yield what scripts copy into the folders of a bucket that Airflow's home shows."""
    root = setup.repository.root
    workflows = sorted(path.relative_to(root).as_posix() for path in root.glob(".github/workflows/*"))
    for file in (*setup.nearest(r".*\.sh|Makefile|\.gitlab-ci\.yml")[:SEARCHED_MAX], *workflows):
        script = re.sub(r"\$\{\{.*?\}\}", "VALUE", setup.repository.searched(file))
        if "s://" in script or "s3://" in script:
            for _line, quoted in commands_of(script):
                words = [unquoted(word, {}).text for word in quoted if word[0] != "-"]
                if not {"cp", "rsync", "sync"} & {*words}:
                    continue
                for source, url in pairwise(words):
                    found = re.fullmatch(r"(?:gs|s3)://[^/]+/((?:dags|plugins)(?:/[\w./-]*)?)", url)
                    if found and setup.repository.has(path := joined(source.removesuffix("*"))):
                        keeps_folder = "cp" in words and url.startswith("gs") and not source.endswith("*")
                        is_inside = not posixpath.splitext(found[1])[1] if (root / path).is_file() else keeps_folder
                        yield Mount(path, joined(setup.home, found[1], posixpath.basename(path) if is_inside else ""))
