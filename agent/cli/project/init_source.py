"""The source from which the CI files and the Dockerfile of `prime init` install prime: that of the running one.

prime is not on PyPI, so each source is a URL or a file. None of them has a credential.
"""

from __future__ import annotations

import json
import re
import textwrap
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from agent import __version__

NAME: Final = "prime-engine"
VENDOR: Final = "vendor"  # the folder of a project that has the wheel
WHEEL: Final = f"prime_engine-{__version__}-py3-none-any.whl"
_ROOT: Final = Path(__file__).parents[3]
_PUBLISHED: Final = _ROOT / "agent/published.txt"  # `scripts/dist` writes the URL of a release's wheel there
_WHEEL_NAME: Final = re.compile(r"prime_engine-[\w.+-]+\.whl")
_PLAIN_URL: Final = re.compile(r"(https?|ssh|git|file)://[\w.~%+:@/\[\]-]+")  # needs no escapes in YAML or a Dockerfile
_BUILD: Final = (
    f"run `pip wheel --no-deps --wheel-dir {VENDOR} CLONE` in the project, where CLONE is your prime checkout"
)


@dataclass(frozen=True, slots=True)
class Source:
    """A source of prime.

    Attributes:
        requirement: the argument of `pip install` in the project's folder.
        note: what the user must know or do.
        wheel: a file to copy to the path `requirement`.
    """

    requirement: str
    note: str
    wheel: Path | None = None

    def comment(self, indent: str = "") -> str:
        """Return the note as lines of a CI file or a Dockerfile."""
        lines = textwrap.wrap(f"{self.note}.", 110, break_long_words=False, break_on_hyphens=False)
        return "\n".join(f"{indent}# {line}" for line in lines)

    def advice_for(self, extra: str) -> str:
        """Return how to install an extra of this prime. It never names a package that an index would resolve."""
        _name, is_url, url = self.requirement.partition(" @ ")
        if is_url:
            return f"run `uv tool install '{NAME}[{extra}] @ {url}'`, or the same with `pip install`"
        return f"run `uv tool install '.[{extra}]'` in prime's clone, or the same with `pip install`"


def running_source() -> Source:
    """Return the published wheel, else what this prime was installed from, else a wheel that the user must add."""
    from importlib.metadata import distributions

    if _PUBLISHED.exists():
        return of_wheel(_PUBLISHED.read_text().strip())
    if (_ROOT / ".git").exists():  # an editable install
        return source_of({"url": _ROOT.as_uri(), "dir_info": {}})
    texts = (one.read_text("direct_url.json") for one in distributions(name=NAME, path=[str(_ROOT)]))
    return source_of(json.loads(next(texts, None) or "{}"))


def source_of(origin: dict[str, object]) -> Source:
    """Return the source for the content of a `direct_url.json` (PEP 610)."""
    url = str(origin.get("url", ""))
    vcs = origin.get("vcs_info")
    path = Path(unquote(urlsplit(url).path))
    try:
        if isinstance(vcs, dict) and vcs["vcs"] == "git":
            return _of_commit(url, vcs["commit_id"])
        if "dir_info" in origin:
            return _of_clone(path)
        if "archive_info" in origin:
            return of_wheel(str(path) if url.startswith("file:") else url)
    except ValueError as error:
        return _asked_for(str(error))
    return _asked_for("prime's installation source is unknown")


def of_wheel(place: str) -> Source:
    """Return the source for the file or the URL of a wheel. Raises ValueError."""
    is_url = place.startswith(("http://", "https://"))
    shown = _without_credentials(place) if is_url else place.rpartition("/")[2]
    if not _WHEEL_NAME.fullmatch(name := unquote(shown).rpartition("/")[2]):
        raise ValueError(f"expected a wheel such as {WHEEL}, got {name or shown}")
    if is_url:
        return _of_url(shown)
    if not Path(place).is_file():
        raise ValueError(f"{name} was not found at the given path")
    return Source(f"{VENDOR}/{name}", f"CI installs prime from {VENDOR}/{name}; commit that file", Path(place))


def _asked_for(reason: str) -> Source:
    return Source(f"{VENDOR}/{WHEEL}", f"CI needs the file {VENDOR}/{WHEEL}, because {reason}; {_BUILD}, and commit it")


def _of_url(url: str) -> Source:
    otherwise = f"if that needs a login, {_BUILD}, and set PRIME_PACKAGE to {VENDOR}/{WHEEL}"
    return Source(f"{NAME} @ {url}", f"CI installs prime from {url}; {otherwise}")


def _of_commit(url: str, commit: str) -> Source:
    return _of_url(f"git+{_without_credentials(url)}@{commit}")


def _of_clone(folder: Path) -> Source:
    """Return the commit of a clone at a remote that has it. Raises ValueError."""
    if not (folder / ".git").exists():
        raise ValueError("prime was not installed from a Git repository")
    if f'"{__version__}"' not in git_output(folder, "show", "HEAD:agent/__init__.py"):
        raise ValueError(f"your prime checkout is not at version {__version__}")
    commit = git_output(folder, "rev-parse", "HEAD")
    for remote in sorted(git_output(folder, "remote").split(), key=lambda name: name != "origin"):
        url = re.sub(
            r"^([^/:]+):(?!//)/?", r"ssh://\1/", git_output(folder, "remote", "get-url", remote)
        )  # git@host:path
        is_elsewhere = "://" in url and not url.startswith("file:")
        if is_elsewhere and git_output(folder, "for-each-ref", "--contains", commit, f"refs/remotes/{remote}"):
            return _of_commit(url, commit)
    raise ValueError(f"prime's commit {commit[:8]} is not on any known remote")


def git_output(folder: Path, *words: str) -> str:
    """Return the output of git. Raises ValueError."""
    import subprocess

    try:
        return subprocess.run(("git", "-C", folder, *words), capture_output=True, text=True, check=True).stdout.strip()
    except OSError, subprocess.CalledProcessError:
        raise ValueError("Git cannot read your prime checkout") from None


def _without_credentials(url: str) -> str:
    """Return a URL without user, password and query. SSH keeps its user, which is no secret. Raises ValueError."""
    scheme, _, rest = url.partition("://")
    login, _, place = rest.rpartition("@")  # a password can have any character
    user = login.partition(":")[0] if scheme == "ssh" else ""
    clean = f"{scheme}://{user and f'{user}@'}{re.split('[?#]', place)[0]}"
    if re.search("[/?#]", login) or not _PLAIN_URL.fullmatch(clean):
        raise ValueError("prime's source URL contains unsupported characters")
    return clean
