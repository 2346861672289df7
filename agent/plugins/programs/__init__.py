"""The programs of the shipped plugins.

They run inside an attempt, in `in/.prime-plugin/`, with the Python of the host or the image (3.10 or newer). Of prime,
they can import only the modules of the package `prime` that their plugin lists. Modules that run before the task's
environment exists need nothing else but the standard library.
"""

import sys
from pathlib import Path

if (LIBRARY := Path(__file__).parents[1] / "lib").is_dir():  # an attempt has the package `prime` there
    sys.path.insert(0, str(LIBRARY))
elif "prime" not in sys.modules:  # a child of the command line, which must not see the packages beside `prime`
    from importlib.machinery import PathFinder
    from importlib.util import module_from_spec

    _spec = PathFinder.find_spec("prime", [str(Path(__file__).parents[3])])
    if _spec is not None and _spec.loader is not None:
        _spec.loader.exec_module(sys.modules.setdefault("prime", module_from_spec(_spec)))
