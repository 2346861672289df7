"""The console's modules keep to their JSDoc types, and to those of the HTTP API."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

from agent.api.all_routes import ROUTES
from agent.api.server.console import FOLDER
from agent.api.server.openapi import document
from tests.e2e.console.node_packages import node_packages

OPTIONS = {
    "checkJs": True,
    "allowJs": True,
    "noEmit": True,
    "strict": True,
    "skipDefaultLibCheck": True,  # TypeScript's own declarations
    "noUnusedLocals": True,
    "target": "es2024",
    "lib": ["es2024", "dom", "dom.iterable", "dom.asynciterable"],
    "module": "esnext",
    "moduleResolution": "bundler",
    "types": [],
    "paths": {"prime-api": ["./prime-api.d.ts"]},
}


def test_the_modules_have_the_types_that_they_say(tmp_path: Path) -> None:
    api = document(ROUTES, "")
    for name, schema in api["components"]["schemas"].items():
        if "properties" in schema and not name.endswith("Body"):
            schema["required"] = sorted(schema["properties"])  # responses leave nothing out
    (tmp_path / "openapi.json").write_text(json.dumps(api))
    (tmp_path / "tsconfig.json").write_text(json.dumps({"compilerOptions": OPTIONS, "include": [f"{FOLDER}/js/*.js"]}))
    programs = node_packages() / ".bin"
    types = (str(programs / "openapi-typescript"), "openapi.json", "-o", "prime-api.d.ts")
    subprocess.run(types, cwd=tmp_path, check=True, timeout=120)
    done = subprocess.run(
        (str(programs.parent / "typescript-checker/bin/tsc"), "-p", "."),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=200,
        check=False,
    )
    assert done.stdout == ""
