"""Reads shell scripts without running them. All other code learns a script's syntax from this package.

    syntax      the tree of a script: its statements, commands and words
    parser      text to that tree
    quoting     how each part of a text is quoted, and which characters the shell interprets there
    shebang     whether a script is written for a shell at all
    grammar     the only module that calls tree-sitter, which it imports on first use

A template is never parsed. Checks replace each of its actions with a stand-in first (`job_code.without_actions`).
"""
