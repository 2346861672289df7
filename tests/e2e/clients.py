"""The three ways to use the API behind one interface: the CLI's client, `prime.Client` and plain HTTP."""

import json
import shutil
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

import urllib3

import prime as package
from agent.client.client import Client
from agent.client.errors import Refused
from agent.client.uploads import FileBody


class Rejected(Exception):
    """An agent rejected a request. Its arguments are the HTTP status and the error code."""


class Unsuccessful(Exception):
    """A run ended without a result. Its arguments are the run's state and its error."""


class Routes:
    """A client that calls the routes itself. Subclasses send the requests."""

    def start(self, job, params=None, key="", **more):
        """Start a run, and return its ID. A `Path` among the params is uploaded."""
        path = f"projects/p/jobs/{job}"
        sent = {
            name: self.upload(f"{path}/uploads", value) if isinstance(value, Path) else value
            for name, value in (params or {}).items()
        }
        return self.post(f"{path}/runs", {"params": sent, **more}, key)["run"]["id"]

    def result(self, run_id):
        ended = self._wait(run_id)
        if ended["run"]["state"] not in ("success", "skipped"):
            raise Unsuccessful(ended["run"]["state"], ended["error"])
        return json.loads(self.read(f"runs/{run_id}/result?consistent=true"))

    def returned_file(self, run_id):
        self._wait(run_id)
        return self.read(f"runs/{run_id}/result?consistent=true")

    def artifacts(self, run_id, _folder):
        """Return the contents of a run's artifacts by their paths."""
        self._wait(run_id)
        path = f"runs/{run_id}/artifacts"
        return {
            file["path"]: self.read(f"{path}/{entry['instance']}/{quote(file['path'])}")
            for entry in json.loads(self.read(f"{path}?consistent=true"))["artifacts"]
            for file in entry["files"]
        }

    def find(self, job, name, value):
        """Return the IDs of a job's runs that have a param, newest first."""
        page = self.read(f"runs?consistent=true&project=p&job={job}&param={quote(f'{name}={value}')}")
        return [run["id"] for run in json.loads(page)["runs"]]

    def _wait(self, run_id):
        while True:
            response = json.loads(self.read(f"runs/{run_id}/wait?timeout=10"))
            if response["run"]["finished_at"]:
                return response


class PlainHttp(Routes):
    def __init__(self, url):
        self._api = f"{url}/api/v1"

    def read(self, path):
        return self._send("GET", path).data

    def post(self, path, body, key):
        return self._send("POST", path, json=body, headers={"Idempotency-Key": key} if key else {}).json()

    def upload(self, path, file):
        headers = {"Content-Type": "application/octet-stream"}
        return self._send("POST", f"{path}?name={quote(file.name)}", body=file.read_bytes(), headers=headers).json()

    def _send(self, method, path, **options):
        response = urllib3.request(method, f"{self._api}/{path}", timeout=60, **options)
        if response.status >= 400:
            raise Rejected(response.status, response.json()["code"])
        return response


class CommandLineClient(Routes):
    def __init__(self, url):
        self._client = Client([url])

    def read(self, path):
        with _translated():
            return b"".join(self._client.text(f"/api/v1/{path}"))

    def post(self, path, body, key):
        with _translated():
            return self._client.post(f"/api/v1/{path}", body, key=key)

    def upload(self, path, file):
        with _translated():
            return self._client.upload(f"/api/v1/{path}", FileBody(file))


class PythonClient:
    """`prime.Client`, with the methods of `Routes`."""

    def __init__(self, url):
        self._client = package.Client("p", url)

    def start(self, job, params=None, key="", **more):
        sent = {
            name: package.File(value) if isinstance(value, Path) else value for name, value in (params or {}).items()
        }
        with _translated():
            return self._client.run(job, params=sent, key=key, **more)

    def result(self, run_id):
        with _translated():
            result = self._client.result(run_id)
            assert json.loads(json.dumps(self._client.value(run_id), default=str)) == result
            return result

    def returned_file(self, run_id):
        path = self._client.value(run_id).path
        try:
            return path.read_bytes()
        finally:
            shutil.rmtree(path.parent)

    def artifacts(self, run_id, folder):
        files = self._client.download(run_id, folder)
        return {Path(*file.relative_to(folder).parts[1:]).as_posix(): file.read_bytes() for file in files}

    def find(self, job, name, value):
        return [run["id"] for run in self._client.runs(job, params={name: value})]


@contextmanager
def _translated():
    try:
        yield
    except (Refused, package.RequestFailed) as error:
        raise Rejected(error.status, error.code) from error
    except package.RunFailed as error:
        raise Unsuccessful(error.run["state"], error.error) from error
