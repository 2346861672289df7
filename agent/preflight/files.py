"""Checks of the agent's files: data directory, keys, certificate and sources of secrets."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from agent.api.tls import certificate
from agent.cluster import ephemeral_dir
from agent.cluster.network import OWN_KEY
from agent.config.secret_sources import ALL, read_sources, sources_of
from agent.config.sources import LoadedSettings
from agent.errors import PrimeError
from agent.maintenance.disk_space import shortage
from agent.preflight.findings import Finding, Level, nearest_existing, unwritable
from agent.rendering.external_secrets import failures
from agent.security.cluster_keys import KeyRing
from agent.security.keyring import Keyring
from agent.store import data_dir, identity
from agent.store.errors import is_full

EXPIRY_NOTICE: Final = timedelta(days=14)
_GIB: Final = 1024**3


def data(settings: LoadedSettings) -> Iterator[Finding]:
    """Check the rights, the content and the disk of the data directory."""
    config = settings.config
    where = settings.where("data_dir")
    folder = config.data_dir
    existing = nearest_existing(config.data_dir)
    if _is_of_another_user(folder):
        text = f"belongs to user {folder.stat().st_uid}; run this check as that user for accurate results"
        yield Finding(where, f"{folder} {text}", Level.NOTE)
    if why := unwritable(folder):
        yield Finding(where, why)
        return
    try:
        ephemeral_dir.check(folder, ephemeral=config.ephemeral)
        if not config.ephemeral:  # else the start discards what is checked here
            data_dir.check(folder, Path(config.secret_key) if config.secret_key else None)
            if (folder / identity.FILE).exists():
                identity.load_identity(folder)
    except PrimeError as error:
        yield Finding(where, str(error))
    if why := _why_no_hard_links(existing):
        text = "the agent needs them to create its files; use a file system such as ext4 or XFS"
        yield Finding(where, f"the file system at {existing} does not support hard links ({why}); {text}")
    disk = os.statvfs(existing)
    size = disk.f_blocks * disk.f_frsize
    kept = config.log_max_bytes + config.history_max_bytes
    if why := shortage(existing):
        yield Finding(where, f"the agent would not be assigned work: {why}; free some space")
    elif size < kept:
        text = f"the disk is {size / _GIB:.1f} GiB, but the agent may store up to {kept / _GIB:.1f} GiB"
        yield Finding(where, f"{text}; lower --log-max and --history-max", Level.NOTE)


def _why_no_hard_links(folder: Path) -> str:
    """Return why no hard link can be made in a folder; "" if one can, or if the disk is too full to try."""
    try:
        with tempfile.TemporaryDirectory(prefix="check-", dir=folder) as name:
            file = Path(name, "file")
            file.touch()
            Path(name, "link").hardlink_to(file)
    except OSError as error:
        if is_full(error):  # that is a finding of its own
            return ""
        if error.filename2 is None:  # another call has failed
            raise
        return error.strerror or str(error)
    return ""


def _is_of_another_user(folder: Path) -> bool:
    """Return whether root checks the directory of an agent that runs as another user."""
    return os.geteuid() == 0 and folder.exists() and folder.stat().st_uid != 0


def keys(settings: LoadedSettings) -> Iterator[Finding]:
    """Check the certificate's expiry and the keys that the agent creates. The settings have opened the other keys."""
    config = settings.config
    if (found := certificate(config)) is not None:
        left = found.good_until - datetime.now(UTC)
        when = f"{found.good_until:%Y-%m-%d %H:%M} UTC"
        if left <= timedelta():
            yield Finding(settings.where("tls_cert"), f"expired on {when}, so clients reject it; renew it")
        elif left < EXPIRY_NOTICE:
            yield Finding(settings.where("tls_cert"), f"expires on {when}; renew it before then", Level.NOTE)
    if config.secret_key and not (key := Path(config.secret_key)).exists() and (why := unwritable(key.parent)):
        yield Finding(settings.where("secret_key"), f"cannot create the key: {why}")
    if _is_of_another_user(config.data_dir):
        return
    own = (
        (config.secret_key, config.data_dir / data_dir.KEY, lambda path: Keyring.open(path, False)),
        (config.cluster_key, config.data_dir / OWN_KEY, KeyRing.open),
    )
    for given, path, read in own:
        if not given and os.access(path, os.F_OK):
            try:
                read(path)
            except PrimeError as error:
                yield Finding(settings.where("data_dir"), str(error))


def secrets(settings: LoadedSettings) -> Iterator[Finding]:
    """Read each external secret once."""
    if not settings.config.secret_sources:
        return
    path = Path(settings.config.secret_sources)
    sources = read_sources(path)
    for scope in sources:
        yield from (Finding(f"{path}: {scope}: {ALL}", message) for message in sources_of(sources, scope)[1])
    with asyncio.Runner() as runner:  # its end waits for a read that hangs, so the results come first
        yield from (Finding(f"{path}: {place}", reason, Level.ERROR) for place, reason in runner.run(failures(path)))
