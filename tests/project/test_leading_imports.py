"""Which libraries the apply lets a fork server import for a function."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.plugins.attempts import write

CASES = {
    "import requests, prime, numpy as np\nimport pandas, polars": "pandas requests",
    "from scipy import stats, VERSION": "scipy scipy.stats",
    "'''Text.'''\nimport logging\nlog = logging.getLogger(__name__)\nfrom own import frames": "pandas",
    "import yaml, os\nos.environ['TZ'] = 'UTC'\nimport pandas": "yaml",
    "import sys\nsys.path.append('vendor')\nimport pandas": "",
    "import yaml\nfrom own import settings\nimport pandas": "yaml",
    "import yaml, company\nimport pandas": "yaml",
    "import grequests\nimport requests": "",
    "from cloud import storage\nimport pandas": "",
    "from jobs import helper\nimport pandas": "pandas",
    "@print\ndef one(): pass\nimport pandas": "",
    "def later():\n    import pandas\nif __name__ == '__main__': later()\nimport yaml": "yaml",
    "try: import pandas\nexcept ImportError: pass": "",
}
FIND = """
from prime._collect import LeadingImports, _files_of
leading = LeadingImports(_files_of)
for name in sys.argv[1:]:
    print(">", *leading.of(__import__(name).__name__), file=sys.stderr)
"""


def test_leading_imports_end_at_the_first_statement_with_an_effect(tmp_path: Path) -> None:
    sets = "import os; os.environ['THREADS'] = '1'"
    names = ("requests", "grequests", "polars", "pandas", "yaml", "scipy/stats", "cloud/storage")
    installed = {f"{name}.py": "" for name in names}
    write(tmp_path / "lib", {**installed, "scipy/__init__.py": "VERSION = 1", "numpy.py": sets, "company.py": sets})
    own = {"frames": "from . import base", "base": "import pandas", "settings": "print()", "__init__": ""}
    write(tmp_path, {f"own/{name}.py": text for name, text in own.items()} | {"jobs/helper.py": ""})
    write(tmp_path, {f"case{number}.py": text for number, text in enumerate(CASES)})
    code = f"import sys; sys.path += ['lib', {str(Path(__file__).parents[2])!r}]{FIND}"
    command = [sys.executable, "-S", "-c", code, *(f"case{number}" for number in range(len(CASES)))]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert [line[2:] for line in done.stderr.splitlines()] == [*CASES.values()]
