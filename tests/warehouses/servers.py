"""Servers on loopback that stand for warehouses."""

import gzip
import json
import subprocess
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import parse_qsl, urlsplit


@contextmanager
def serving(respond, tls=None, tunnel=None):
    """Yield the port of a server. respond(request, body) returns a status, bytes or JSON, and further headers.

    With the status None, the connection closes without a response. With `tunnel`, the server also poses as a proxy,
    but forwards nothing: tunnel(address) returns the TLS context with which it answers for that address, or None.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, data, headers = respond(self, gzip.decompress(body) if body[:2] == b"\x1f\x8b" else body)
            if status is None:
                return
            data = data if isinstance(data, bytes) else json.dumps(data).encode()
            self.send_response(status)
            for header in {"Content-Length": len(data), **headers}.items():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(data)

        def do_GET(self):
            self.do_POST()

        def do_CONNECT(self):
            context = tunnel and tunnel(self.path)
            if not context:
                self.send_error(403)
                return
            self.send_response(200)
            self.end_headers()
            with context.wrap_socket(self.connection, server_side=True) as inner:
                Handler(inner, self.client_address, self.server)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def new_key():
    return subprocess.check_output(["openssl", "genpkey", "-quiet", "-algorithm", "RSA"], text=True)


PROCEDURES = {
    "A": "INSERT",
    "COMMITS": "DELETE; INSERT; COMMIT",
    "FAILS": "DELETE; RAISE; COMMIT",
    "PARTLY": "BEGIN; INSERT; COMMIT; DELETE",
    "HIDDEN": "INSERT",
}


class Snowflake:
    """One session, by the page "Transactions" of Snowflake's manual. An INSERT writes as many rows as its last word."""

    def __init__(self):
        self.autocommit, self.open, self.committed = True, None, []

    def __call__(self, request, body):
        sent = json.loads(body or "{}")
        if "login-request" in request.path:
            self.autocommit = str(sent["data"].get("SESSION_PARAMETERS", {}).get("AUTOCOMMIT", True)).lower() == "true"
            settings = {"AUTOCOMMIT": self.autocommit, "CLIENT_TELEMETRY_ENABLED": False}
            data = {"token": "t", "masterToken": "m", "sessionId": 7, "sessionInfo": {}}
            data |= dict.fromkeys(("validityInSeconds", "masterValidityInSeconds"), 3600)
            data["parameters"] = [{"name": name, "value": value} for name, value in settings.items()]
            return 200, {"success": True, "data": data}, {}
        words = sent.get("sqlText", "none").upper().split()
        if code := self._execute(words):
            data = {"sqlState": "25000", "queryId": "1"}
            return 200, {"success": False, "code": code, "message": "Scoped transaction", "data": data}, {}
        kind, names, rows = {
            "INSERT": (0x3100, ["number of rows inserted"], [words[-1:]]),
            "COPY": (0x3600, ["rows_parsed", "rows_loaded"], [["9", "3"], ["9", "4"]]),
        }.get(words[0], (0x1000, ["A", "B"], [["7", "7"]]))
        if "PROCEDURE_NAME" in words:
            name = words[-1].strip("'")
            names, rows = ["CODE"], [[None if name == "HIDDEN" else PROCEDURES[name]]]
        column = {"type": "text" if kind == 0x1000 else "fixed", "nullable": False, "precision": 18, "scale": 0}
        columns = [{"name": name, "length": 9, "byteLength": 9, **column} for name in names]
        data = {"queryId": "1", "queryResultFormat": "json", "statementTypeId": kind, "parameters": []}
        data |= {"rowtype": columns, "rowset": rows, "total": len(rows), "returned": len(rows)}
        return 200, {"success": True, "data": data}, {}

    def _execute(self, words):
        """Return the code of an error, or None."""
        verb, text = words[0], " ".join(words)
        if "AUTOCOMMIT" in text:
            self.autocommit = "TRUE" in text
            self._execute(["COMMIT"])
        elif verb in ("CALL", "EXECUTE"):
            return self._call(PROCEDURES[words[1].rpartition(".")[2].rstrip("()")] if verb == "CALL" else words[3])
        elif verb == "BEGIN":
            self.open = self.open or []
        elif verb in ("COMMIT", "CREATE", "ROLLBACK"):
            self.committed += self.open or [] if verb != "ROLLBACK" else []
            self.open = None
        elif verb in ("DELETE", "INSERT", "COPY"):
            if self.open is None and self.autocommit:
                self.committed.append(verb)
            else:
                self.open = [*(self.open or ()), verb]
        return None

    def _call(self, code):
        """A transaction must end in the scope in which it has begun."""
        outer = self.open is not None
        for verb in code.split("; "):
            if verb == "RAISE":
                self.open = self.open if outer else None
                return "100132"
            if verb == "COMMIT" and outer and "BEGIN" not in code:
                return "090232"
            self._execute([verb])
        if outer or self.open is None:
            return None
        self.open = None
        return "090232"


class BigQuery:
    """The jobs API for a regional dataset and an account that cannot list jobs. Each statement commits by itself.

    Args:
        faults: each happens once, in this order. A pair of a verb and a reason fails the job at that statement,
            "lost" drops the response to a new job, and any other text is the reason for rejecting the request.
        on_poll: if given, jobs run until they are cancelled, and each request for their results calls it.
    """

    LOCATION = "europe-west3"

    def __init__(self, *faults, result=None, on_poll=None):
        self.faults, self.result, self.on_poll = list(faults), result or {}, on_poll
        self.jobs, self.applied, self.cancelled = {}, [], []

    def __call__(self, request, body):
        url = urlsplit(request.path)
        if url.path == "/token":
            return 200, {"access_token": "t", "expires_in": 3600}, {}
        kind, name, verb, *_ = *url.path.partition("/projects/shop/")[2].split("/"), "", ""
        if not name:
            return self._insert(json.loads(body)) if body and kind == "jobs" else self._error(403, "accessDenied")
        if name not in self.jobs or dict(parse_qsl(url.query)).get("location") != self.LOCATION:
            return self._error(404, "notFound")
        job = self.jobs[name]
        if verb == "cancel":
            if job["status"]["state"] == "RUNNING":
                self.cancelled.append(name)
                job["status"] = {"state": "DONE", "errorResult": {"reason": "stopped", "message": "stopped"}}
            return 200, {"job": job}, {}
        if kind == "jobs":
            return 200, job, {}
        if error := job["status"].get("errorResult"):
            return self._error(400, error["reason"].replace("rateLimit", "jobRateLimit"))
        if self.on_poll:
            self.on_poll()
        done = {"jobComplete": job["status"]["state"] == "DONE", "jobReference": job["jobReference"]}
        return 200, done | {"numDmlAffectedRows": "500"} | self.result, {}

    def _insert(self, job):
        name = job["jobReference"]["jobId"]
        if name in self.jobs:
            return self._error(409, "duplicate", f"Already Exists: Job shop:{self.LOCATION}.{name}")
        fault = self.faults.pop(0) if self.faults else None
        if isinstance(fault, str) and fault != "lost":
            return self._error(403, fault)
        self.jobs[name] = job
        job["jobReference"]["location"] = self.LOCATION
        if "schema" in self.result:
            job["configuration"]["query"]["destinationTable"] = {"projectId": "shop", "datasetId": "_", "tableId": name}
        job["status"] = {"state": "RUNNING"} if self.on_poll else self._execute(job, fault)
        return None if fault == "lost" else 200, job | {"status": {"state": "RUNNING"}}, {}

    def _execute(self, job, fault):
        for statement in map(str.strip, job["configuration"]["query"]["query"].split(";")):
            if isinstance(fault, tuple) and statement.startswith(fault[0]):
                return {"state": "DONE", "errorResult": {"reason": fault[1], "message": fault[1]}}
            self.applied.append(statement)
        return {"state": "DONE"}

    def _error(self, status, reason, message=None):
        error = {"reason": reason, "message": message or reason}
        return status, {"error": {"code": status, "message": error["message"], "errors": [error]}}, {}


class ClickHouse:
    """The HTTP interface of a session of chdb. As behind a load balancer, no SET outlasts its request."""

    def __init__(self, engine):
        self._engine = engine

    def ask(self, query):
        return self._engine.query(query, "JSONCompact").bytes()

    def _rows(self):
        return int(json.loads(self.ask("SELECT count() FROM notes"))["data"][0][0])

    def __call__(self, request, body):
        options = dict(parse_qsl(urlsplit(request.path).query))
        query, before = options.get("query", "") + body.decode(), self._rows()
        self.ask(f"SET mutations_sync = {options.get('mutations_sync', 0)}")
        form = "Native" if query.endswith("FORMAT Native") else options.get("default_format", "TSV")
        try:
            data = self._engine.query(query, form).bytes()
        except RuntimeError as error:
            return 500, str(error).encode(), {}
        return 200, data, {"X-ClickHouse-Summary": json.dumps({"written_rows": str(max(0, self._rows() - before))})}
