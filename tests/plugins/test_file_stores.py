"""The real driver of each store, with credentials that can only list and read, against servers on loopback."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import boto3
import pytest
import urllib3

from agent.project import children
from tests.e2e.ports import free_ports
from tests.framework.s3 import S3, s3
from tests.plugins.real_packages import CACHE
from tests.plugins.stores import BlobStorage, CloudStorage, Object

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]

ROOT = Path(__file__).parents[2]
NOTHING = ["", "/*.csv", "/in/*.csv", "/in/**", "/in/a.csv", "/in/_SUCCESS"]
SFTP = {"password": "tests", "look_for_keys": False, "allow_agent": False}


class Drivers:
    """The process of `with_drivers.py`, and the stores that it can reach."""

    def __init__(self, process: subprocess.Popen[str], stores: dict[str, Any]) -> None:
        self._process, self.stores = process, stores
        self.sftp = json.loads(process.stdout.readline())

    def list(self, pattern: str, **options: object) -> dict[str, Any]:
        self._process.stdin.write(json.dumps({"pattern": pattern, **options}) + "\n")
        self._process.stdin.flush()
        return json.loads(self._process.stdout.readline())


def s3_reader(server: S3) -> dict[str, str]:
    """Return the variables of a user who may only list and read, and make the server check permissions."""
    server.files().mkdir("drop")
    keys = {"aws_access_key_id": "tests", "aws_secret_access_key": "tests", "region_name": "eu-west-1"}
    iam = boto3.client("iam", endpoint_url=server.endpoint, **keys)
    iam.create_user(UserName="reader")
    allowed = {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetObject"], "Resource": "*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [allowed]})
    iam.put_user_policy(UserName="reader", PolicyName="read", PolicyDocument=policy)
    key = iam.create_access_key(UserName="reader")["AccessKey"]
    iam.close()
    with urllib3.PoolManager() as http:
        http.request("POST", f"{server.endpoint}/moto-api/reset-auth", body=b"0")
    with pytest.raises(PermissionError):
        server.files().pipe("drop/a", b"x")
    return server.environment | {
        "AWS_ACCESS_KEY_ID": key["AccessKeyId"],
        "AWS_SECRET_ACCESS_KEY": key["SecretAccessKey"],
    }


@pytest.fixture(scope="module")
def drivers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Drivers]:
    scratch = tmp_path_factory.mktemp("drivers")
    (scratch / "in").mkdir()
    with patch.dict(os.environ, {"PRIME_PYTHON_CACHE": str(CACHE)}):
        python = children.installed(scratch, {"PACKAGES": "fsspec s3fs gcsfs adlfs paramiko"})[0]
    google, azure = CloudStorage(), BlobStorage()
    with google.serving() as google_url, azure.serving() as azure_url, s3(free_ports(1)[0], scratch) as amazon:
        environment = {**google.environment(google_url), **azure.environment(azure_url), **s3_reader(amazon)}
        environment |= {"HOME": str(scratch), "PYTHONPATH": str(ROOT), "FSSPEC_SFTP": json.dumps(SFTP)}
        command = [python, str(Path(__file__).with_name("with_drivers.py"))]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(command, env=environment, text=True, **pipes) as process:
            yield Drivers(process, {"gs": google, "az": azure})


@pytest.mark.parametrize("protocol", ["s3", "gs", "az"])
@pytest.mark.parametrize("end", NOTHING)
def test_a_bucket_may_be_empty_but_not_missing(drivers: Drivers, protocol: str, end: str) -> None:
    for others in ({}, {"done/a.csv": Object()}):
        for store in drivers.stores.values():
            store.objects = others
        assert drivers.list(f"{protocol}://drop{end}") == {"files": [], "passwords": []}
    assert drivers.list(f"{protocol}://missing{end}")["error"] == "FileNotFoundError"


@pytest.mark.parametrize("protocol", ["gs", "az"])
@pytest.mark.parametrize("end", ["*", "**", "_SUCCESS"])
def test_only_cloud_storage_tells_new_metadata_from_new_content(drivers: Drivers, protocol: str, end: str) -> None:
    drivers.stores[protocol].objects = {"in/_SUCCESS": Object(1000, 2000), "in/done/a": Object()}
    (file,) = drivers.list(f"{protocol}://drop/in/{end}", exclude=["done"])["files"]
    assert (file["path"], file["modified_s"], bool(file["checksum"])) == (f"{protocol}://drop/in/_SUCCESS", 2000, True)
    assert (file["generation"], file["unchanged_since_s"]) == (("1000", 1000) if protocol == "gs" else ("", 2000))


def test_an_sftp_folder_may_be_empty_or_lack_its_marker_but_not_be_missing(drivers: Drivers, tmp_path: Path) -> None:
    url = f"sftp://ann@127.0.0.1:{drivers.sftp['port']}{tmp_path}"
    assert drivers.list(f"{url}/*.csv")["files"] == drivers.list(f"{url}/_SUCCESS", was_file=True)["files"] == []
    assert drivers.list(f"{url}/_SUCCESS")["error"] == "FileNotFoundError"
    assert drivers.list(f"{url}/missing/_SUCCESS", was_file=True)["error"] == "FileNotFoundError"


def test_an_sftp_server_gets_the_password_only_if_it_has_a_known_key(drivers: Drivers, tmp_path: Path) -> None:
    (tmp_path / "a.csv").touch()
    url = f"sftp://ann@127.0.0.1:{drivers.sftp['port']}{tmp_path}"
    ecdsa, rsa = drivers.sftp["keys"]
    other = "SHA256:" + "A" * 43
    for keys in ([], [ecdsa["public"]], [f"[host]:22 {rsa['public']} comment"], [other, ecdsa["fingerprint"]]):
        answer = drivers.list(url, host_keys=keys)
        assert (len(answer["files"]), answer["passwords"]) == (1, ["tests"])
    refused = drivers.list(url, host_keys=[other])
    assert (refused["error"], refused["passwords"]) == ("ConnectionError", [])
    assert ecdsa["fingerprint"] in refused["message"]
    assert drivers.list(url, host_keys=["ssh-ed25519 AAAAC3Nz"])["passwords"] == []
