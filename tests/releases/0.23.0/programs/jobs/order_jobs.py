"""A package that is imported before a library, as one must be that patches it. The second item can start warm."""

import sys

import packaging
import yaml

import prime

INSTALLED = {"config": {"INSTALL": "false", "PYTHON": sys.executable}}


@prime.job(task=INSTALLED, for_each={"values": [1, 2], "at_once": 1})
def ordered(item):
    print("wrote imports", [name for name in sys.modules if name in (packaging.__name__, yaml.__name__)], item)
