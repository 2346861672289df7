"""Which jobs `job enable --all` enables."""

from __future__ import annotations

from collections.abc import Mapping

from agent.runtable.rows.audit import BY_APPLY
from agent.runtable.rows.schedule_rows import Off, OffCause
from agent.runtable.ticks.schedules import is_elsewhere


def enabled_by_all(disabled: Mapping[str, Off], reason: str | None) -> set[str]:
    """Return the jobs with this reason, or those that `disable --all` stopped, or else those never enabled."""
    if reason is not None:
        return {name for name, off in disabled.items() if off.text == reason}
    stopped = {name for name, off in disabled.items() if off.cause is OffCause.ALL}
    return stopped or {name for name, off in disabled.items() if _was_never_enabled(off)}


def _was_never_enabled(off: Off) -> bool:
    return off.cause is OffCause.OTHER and (is_elsewhere(off) or off.who == BY_APPLY)
