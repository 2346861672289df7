"""Tells shell scripts from those in other languages."""

from __future__ import annotations

import re
from typing import Final

_SHELL_SHEBANG: Final = re.compile(r"#![^\n]*\b(ba|da|k|z|a)?sh\b")


def is_shell_script(text: str) -> bool:
    """Return whether a script that is started by a shell also runs in one."""
    return not text.startswith("#!") or bool(_SHELL_SHEBANG.match(text))
