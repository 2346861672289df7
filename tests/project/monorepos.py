"""The files of uv workspaces that can be installed without a package index."""

from __future__ import annotations

BUILD = '[build-system]\nrequires = ["uv_build"]\nbuild-backend = "uv_build"\n'
WORKSPACE = '[tool.uv.workspace]\nmembers = ["packages/*"]\n'


def manifest(name: str, **sources: str) -> str:
    """Return a pyproject.toml that depends on each of these sources."""
    project = f'[project]\nname = "{name}"\nversion = "1"\nrequires-python = ">=3.10"\ndependencies = {[*sources]}\n'
    return project + "[tool.uv.sources]\n" + "".join(f"{one} = {source}\n" for one, source in sources.items())


def library(folder: str, code: str = "", **sources: str) -> dict[str, str]:
    """Return the files of a package that is named after its folder."""
    name = folder.rpartition("/")[2]
    return {f"{folder}/pyproject.toml": manifest(name, **sources) + BUILD, f"{folder}/src/{name}/__init__.py": code}
