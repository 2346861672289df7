"""The programs of the shipped plugins.

They run inside an attempt, in `in/.prime-plugin/`, with the Python of the host or the image (3.10 or newer). They
cannot import prime. Modules that run before the task's environment exists use the standard library only.
"""
