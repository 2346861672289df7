"""The rules of earlier releases, each imported from its archive (README.md in this folder)."""

from __future__ import annotations

import importlib
import io
import pkgutil
import sys
import zipfile
from functools import cache
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

from agent.migrations.released.encoding import ReleasedEncoder

# The archives' levels, lowest first. Each archive also serves the levels since the previous one.
LEVELS: Final = (17, 18, 19, 20, 21, 22, 23, 24, 25, 26)


@cache
def archives() -> dict[str, zipfile.ZipFile]:
    """Return the archives by their packages, as the files were at the first call. Raises OSError."""
    packed = {f"rules_{level}": pkgutil.get_data(__name__, f"rules_{level}.zip") or b"" for level in LEVELS}
    return {package: zipfile.ZipFile(io.BytesIO(data)) for package, data in packed.items()}


@cache
def rules(level: int) -> ModuleType:
    """Return the module `apply` of the release that applies the log at a feature level."""
    archive_level = next(last for last in LEVELS if level <= last)
    package = f"rules_{archive_level}"
    importer = _Importer(archives()[package])
    sys.meta_path.insert(0, importer)
    try:
        codec = importlib.import_module(f"{package}.codec")
        vars(codec)["_encoder"] = ReleasedEncoder(archive_level)
        return importlib.import_module(f"{package}.apply")  # it imports all other rules
    finally:
        sys.meta_path.remove(importer)


class _Importer:
    """The finder and loader of an archive in memory. `zipimport` needs the file, which pip removes in an upgrade."""

    def __init__(self, archive: zipfile.ZipFile) -> None:
        self._archive = archive
        self._paths = {
            path.removesuffix(".py").removesuffix("/__init__").replace("/", "."): path for path in archive.namelist()
        }

    def find_spec(self, name: str, _path: object = None, _target: object = None, /) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder`."""
        if name not in self._paths:
            return None
        is_package = self._paths[name].endswith("/__init__.py")
        return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]  # `importlib.abc` is slow to import

    def create_module(self, _spec: ModuleSpec) -> None:
        """See `importlib.abc.Loader`."""

    def exec_module(self, module: ModuleType) -> None:
        """See `importlib.abc.Loader`."""
        path = self._paths[module.__name__]
        exec(compile(self._archive.read(path), path, "exec", dont_inherit=True), vars(module))  # noqa: S102  our own code
