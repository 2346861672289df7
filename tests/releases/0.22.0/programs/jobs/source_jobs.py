"""Values whose classes their reader lacks, and hooks that read outputs and params."""

from collections import namedtuple
from http import HTTPStatus

import prime

DAYS = 30
Point = namedtuple("Point", "x y")
SCRIPT = "echo wrote hook {{ .tasks.python.outputs.rows }} {{ .params.days }}"


@prime.job
def fetch():
    return {"status": HTTPStatus.OK, "point": Point(1, 2), "shape": (3, 2)}


@prime.job(hooks=[{"name": "shell", "hooktype": "post", "config": {"SCRIPT": SCRIPT}}])
def load(schema: prime.Secret, days: int = DAYS):
    print("wrote days", days)
    return {"rows": 3, "table": f"{schema}.orders"}
