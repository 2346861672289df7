"""A function that puts a folder on `sys.path`. Its second item could start warm."""

import importlib
import sys

import prime


@prime.job(files=["vendor"], for_each={"values": [1, 2], "at_once": 1})
def vendored(item):
    sys.path.insert(0, "vendor")
    print("wrote module of", importlib.import_module("shlex").OWNER, item)
