"""Warns of the files that a script leaves. Python imports this module at its start, from the front of PYTHONPATH.

It then removes its traces, so the script and its children have their usual path and their own `sitecustomize`.
"""

import atexit
import os
import sys
from importlib.machinery import SourceFileLoader

_HERE = __file__.rpartition("/")[0]
sys.path.remove(_HERE)
os.environ["PYTHONPATH"] = os.environ["PYTHONPATH"].partition(os.pathsep)[2]
if sys.version_info >= (3, 9):  # noqa: UP036  a script can ask for any Python
    _module = type(sys)("_left_files")  # not as a part of `prime`, which is a name that a script's packages can have
    _module.__file__ = f"{_HERE}/../../lib/prime/_left_files.py"
    SourceFileLoader(_module.__name__, _module.__file__).exec_module(_module)
    atexit.register(_module.LeftFiles().warn)

del sys.modules[__name__]
__import__(__name__)  # Python ignores the error if there is no other one
