"""The fields of the run table's commands and rows, which `make release` records beside the release's rules."""

from pathlib import Path
from typing import get_args

import msgspec

from agent.migrations import released
from agent.runtable import levels
from agent.runtable.codec import AnyCommand
from agent.runtable.rows.model import TableImage


def current_fields():
    """Return the field names of every command and row, by the name of its type."""
    structs = {}
    pending = [AnyCommand, TableImage]
    while pending:
        shape = pending.pop()
        if not hasattr(shape, "__struct_fields__"):
            pending += get_args(shape)
        elif shape.__name__ in structs:
            assert structs[shape.__name__] is shape, f"two types are named {shape.__name__}"
        else:
            structs[shape.__name__] = shape
            pending += [field.type for field in msgspec.structs.fields(shape)]
    return {name: struct.__struct_fields__ for name, struct in structs.items()}


def record_fields():
    lines = [f"{name} {' '.join(fields)}\n" for name, fields in sorted(current_fields().items())]
    Path(released.__file__).with_name(f"fields_{levels.NEWEST}.txt").write_text("".join(lines))
