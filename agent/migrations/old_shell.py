"""The `shell` task of 0.30.0 and earlier, as an ordinary plugin.

Like any plugin other than `shell`, it starts in $JOB_DIR and gets `in/.env` and `in/.secret`. Its script runs in
`/bin/sh`, unless the first line names another interpreter.
"""

from __future__ import annotations

import shlex
from dataclasses import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.files.plugin import DEFAULT, SCRIPT_ASSET, SHELL, Entrypoint, PluginVersion, script_asset
from agent.jobspec.render.launch import RUN_FILE


def with_old_shell(bundle: Bundle) -> Bundle:
    """Return a bundle whose shell instances use this plugin."""
    defaults = bundle.plugins[bundle.job.task.name].default_assets if bundle.job.task.name else {}
    asset = shlex.quote(script_asset({*bundle.assets, *defaults}) or SCRIPT_ASSET)
    script = f'if [ -n "${{SCRIPT:-}}" ]; then exec /bin/sh -c "$SCRIPT"; fi\nset -- {asset} {asset}\n{RUN_FILE}'
    plugin = replace(
        bundle.plugins[SHELL.name],
        name="sh",
        command=("/bin/sh", "-c", script),
        versions={DEFAULT: PluginVersion(entrypoint=Entrypoint(script=script))},
    )
    return replace(bundle, plugins={**bundle.plugins, SHELL.name: plugin})
