"""The names that assets and skipped tasks have in the outputs of a step."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from prime._dag_assets import Event as Event
from prime._dag_assets import names_of as names_of

SKIP_KEY: Final = "skipmixin_key"  # the XCom key under which Airflow lists skipped tasks
_ABOVE_ASSETS: Final = (
    "ti_context",
    "dag_run",
    "consumed_asset_events",
    "asset_events",
    "asset",
    "outlet_events",
    "dest_asset_key",
)
_SOURCE: Final = ("source_dag_id", "source_run_id", "source_task_id", "source_map_index")


def source_fields(event: Mapping[str, Any]) -> dict[str, Any]:
    """Return the source of an event by Airflow's names."""
    fields = dict(zip(_SOURCE, event["source"], strict=True))
    return {**fields, "source_task_id": event.get("copy_of", fields["source_task_id"])}


class AssetNames:
    """The names and URIs of assets that are built from AIRFLOW_HOME or `__file__`.

    The import and each attempt have their own folders, so prime stores a fixed path in their place.
    Both methods take a name, a URI or a message of Airflow, in which they change only the assets.
    """

    def __init__(self, fixed: Mapping[str, str]) -> None:
        """fixed: the stored path for each folder of this process. A folder comes before those that contain it."""
        self.fixed = fixed

    def stored(self, value: Any) -> Any:
        """Return a value of this process as prime stores it."""
        return _replaced(value, self.fixed)

    def local(self, value: Any) -> Any:
        """Return a stored value as the code of this process has it."""
        return _replaced(value, {fixed: own for own, fixed in self.fixed.items()})


def _replaced(value: Any, paths: Mapping[str, str]) -> Any:
    if not paths:
        return value
    if isinstance(value, str):
        return re.sub("|".join(map(re.escape, paths)), lambda found: paths[found[0]], value)
    if isinstance(value, dict):
        return value | {key: _replaced(value[key], paths) for key in ("name", "uri", *_ABOVE_ASSETS) if key in value}
    return [_replaced(one, paths) for one in value] if isinstance(value, list) else value
