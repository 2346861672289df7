"""An S3 server on loopback (moto or SeaweedFS), as a process of its own."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import fsspec
import urllib3

from tests.e2e.ports import free_ports
from tests.framework.waiting import until

START_S = 60.0


@dataclass
class S3:
    """A server. bucket: one that is there. environment: what an agent needs to reach it."""

    port: int
    log: Path
    bucket: str = "logs"
    process: subprocess.Popen[bytes] | None = None
    host: str = "127.0.0.1"

    @property
    def endpoint(self) -> str:
        return f"http://{self.host}:{self.port}"

    @property
    def environment(self) -> dict[str, str]:
        return {
            "AWS_ACCESS_KEY_ID": "key-of-tests",
            "AWS_SECRET_ACCESS_KEY": "secret-of-tests",
            "AWS_DEFAULT_REGION": "eu-west-1",
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def start(self) -> None:
        """Start it, empty, and wait until it answers; it has the bucket then."""
        command = [sys.executable, "-m", "moto.server", "-H", self.host, "-p", str(self.port)]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        end_s = time.monotonic() + START_S
        http = urllib3.PoolManager(retries=False)
        while True:
            assert self.process.poll() is None, self.log.read_text()
            try:
                http.request("GET", f"{self.endpoint}/moto-api/", timeout=1)
                break
            except urllib3.exceptions.HTTPError:
                assert time.monotonic() < end_s, self.log.read_text()
                time.sleep(0.05)
        http.clear()
        self.files().mkdir(self.bucket)

    def stop(self) -> None:
        """End it; what it had is gone."""
        if self.process is not None:
            self.process.terminate()
            self.process.wait(30)
            self.process = None

    def files(self) -> fsspec.AbstractFileSystem:
        """What it has."""
        return fsspec.filesystem(
            "s3",
            key="key-of-tests",
            secret="secret-of-tests",
            client_kwargs={"endpoint_url": self.endpoint, "region_name": "eu-west-1"},
            skip_instance_cache=True,
            use_listings_cache=False,
        )


class SeaweedFS(S3):
    """A server that stores its objects, from the program `weed` on the PATH."""

    def start(self) -> None:
        """See S3."""
        folder = self.log.with_suffix(".data")
        folder.mkdir()
        names = ("master.port", "volume.port", "filer.port")
        names += tuple(f"{name}.grpc" for name in (*names, "s3.port"))
        ports = [f"-{name}={port}" for name, port in zip(names, free_ports(len(names)), strict=True)]
        options = ("-s3", f"-s3.port={self.port}", "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64", *ports)
        command = ["weed", "server", f"-ip={self.host}", f"-dir={folder}", "-master.telemetry=false", *options]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, stdout=log, stderr=log, cwd=folder, env=os.environ | self.environment
            )

        def is_listening() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex((self.host, self.port)) == 0

        until(is_listening, "SeaweedFS starts", START_S)
        self.files().call_s3("create_bucket", Bucket=self.bucket)

    def stop(self) -> None:
        """See S3. It would wait for its clients for ten seconds."""
        if self.process is not None:
            self.process.kill()
        super().stop()


@contextmanager
def s3(port: int, root: Path, kind: type[S3] = S3) -> Iterator[S3]:
    """A server that runs, until the block ends."""
    server = kind(port, root / "s3.log")
    try:
        server.start()
        yield server
    finally:
        server.stop()
