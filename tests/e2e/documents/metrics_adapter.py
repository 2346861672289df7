"""A stand-in for prometheus-adapter: serves the rule of `deploy/prometheus/adapter.yaml` as an external metric."""

from __future__ import annotations

import json
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

import yaml

from tests.e2e.prometheus import CONFIGS, Prometheus
from tests.framework import certificates

GROUP, VERSION = "external.metrics.k8s.io", "v1beta1"
(RULE,) = yaml.safe_load((CONFIGS / "adapter.yaml").read_text())["rules"]["external"]
NAME: Final[str] = RULE["name"]["as"]
QUERY: Final[str] = RULE["metricsQuery"].replace("<<.LabelMatchers>>", 'cluster="main"')  # the label of prometheus.yaml


def _response(path: str, source: Prometheus) -> dict[str, Any] | None:
    version = f"{GROUP}/{VERSION}"
    if path == f"/apis/{version}":
        resource = {"name": NAME, "namespaced": True, "kind": "ExternalMetricValueList", "verbs": ["get"]}
        return {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": [resource]}
    if path == f"/apis/{version}/namespaces/prime/{NAME}":
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        items = [{"metricName": NAME, "timestamp": now, "value": f"{one:.0f}"} for one in source.values(QUERY)]
        return {"kind": "ExternalMetricValueList", "apiVersion": version, "items": items}
    return None


@contextmanager
def metrics_adapter(cluster: Path, source: Prometheus, folder: Path) -> Iterator[None]:
    """Serve the metric to the cluster in that directory, on this machine's end of the link to its node."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            found = _response(self.path.partition("?")[0], source)
            self.send_response(404 if found is None else 200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(found or {}).encode())

        def log_request(self, *_: object) -> None:
            """Log nothing: the API server asks many times a second at first."""

    host = (cluster / "host").read_text().strip()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*certificates.make(folder))
    with ThreadingHTTPServer((host, 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        objects = f"""
apiVersion: v1
kind: Service
metadata: {{name: adapter, namespace: default}}
spec: {{type: ExternalName, externalName: {host}}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {{name: {VERSION}.{GROUP}}}
spec:
  group: {GROUP}
  version: {VERSION}
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {{name: adapter, namespace: default, port: {server.server_port}}}
"""
        threading.Thread(target=server.serve_forever).start()
        try:
            command = [cluster / "kubectl", "--kubeconfig", cluster / "kubeconfig", "apply", "-f", "-"]
            subprocess.run(command, input=objects, text=True, check=True)
            yield
        finally:
            server.shutdown()
