"""What a task instance keeps in its outputs: each XCom value under its key, and its progress under the key `_`."""

from __future__ import annotations

import json
import math
import re
import zlib
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, Final

from prime._contract import OUTPUTS_FILE
from prime._dag_contract import QUESTION_KEY, TaskQuestion

from ..reporting import Failure, job_folder

PROGRESS: Final = "_"
BYTES_MAX: Final = 1024 * 1024  # of the outputs of an attempt
DEPTH_MAX: Final = 30
SHORT_SECRET: Final = 4  # characters; prime finds a shorter secret only as a whole value


@dataclass
class Record:
    """A task instance.

    Attributes:
        xcom: its values, in Airflow's encoding.
        lengths: by key, the number of items in a value over which other tasks are mapped.
        skips: the tasks that it has skipped.
        state: how its newest attempt has ended, in Airflow's words.
        failures: its tries that have failed.
        since: when its try began, or when it began to wait for the previous run.
        not_before: the time before which it needs no process.
        pokes, first_poke: of a sensor that reschedules itself.
        deferral: its trigger or what it has `asked` a person, the method that follows it, and its `deadline`.
        store: Airflow's task state store.
        update: after a success, what it has done to assets of which a DAG needs a set (`assets.py`).
        continues: it is the gate of a loop, and has asked for another iteration.
        partition: the key and the date of its run, if its DAG is partitioned. Both can be None.
    """

    xcom: dict[str, Any] = field(default_factory=dict)
    lengths: dict[str, int] = field(default_factory=dict)
    skips: list[str] = field(default_factory=list)
    state: str = ""
    failures: int = 0
    since: str = ""
    not_before: str = ""
    pokes: int = 0
    first_poke: str = ""
    deferral: dict[str, Any] = field(default_factory=dict)
    store: dict[str, Any] = field(default_factory=dict)
    update: dict[str, Any] = field(default_factory=dict)
    continues: bool = False
    partition: list[str | None] = field(default_factory=list)

    def next_try(self) -> Record:
        """Return the record with which the next try begins."""
        failures = self.failures + 1
        return Record(failures=failures, not_before=self.not_before, first_poke=self.first_poke, store=self.store)

    def length(self, key: str) -> int | None:
        """Return the number of items in a value. Outputs from a test or `prime job exec` have no `lengths`."""
        value = self.xcom.get(key)
        return self.lengths.get(key, len(value) if isinstance(value, list | dict) else None)

    def result(self) -> Record:
        """Return the part that other tasks read."""
        return Record(
            self.xcom, self.lengths, self.skips, update=self.update, continues=self.continues, partition=self.partition
        )


def decode(outputs: Mapping[str, Any], secrets: Mapping[str, str]) -> Record:
    """Return the record in outputs."""
    values = {_mark(name): _escaped(secret) for name, secret in secrets.items()}
    progress = json.loads(re.sub("«.*?»", lambda mark: values.get(mark[0], mark[0]), outputs.get(PROGRESS, "{}")))
    texts = progress.pop("texts", ())
    xcom = {key: json.loads(value) if key in texts else value for key, value in outputs.items() if key != PROGRESS}
    return Record(xcom, **progress)


def encode(record: Record, secrets: Mapping[str, str], question: TaskQuestion | None = None) -> bytes:
    """Return the outputs of a record. Raises Failure for a value that prime would drop.

    A value that prime would change or refuse, such as NaN or a map with unsorted keys, is stored as a text with JSON.
    The arguments of a trigger can contain secrets, so the progress has marks in their place.
    """
    texts = [key for key, value in record.xcom.items() if not _is_plain(value, 0)]
    outputs = {key: json.dumps(value) if key in texts else value for key, value in record.xcom.items()}
    for key in outputs:
        refuse_secrets("an XCom value", [key, outputs[key], record.xcom[key]], secrets)
    if PROGRESS in outputs:
        raise Failure(f"the XCom key {PROGRESS} is reserved; use another one")
    own = asdict(Record(**{**vars(record), "xcom": {}}))
    if progress := {key: value for key, value in {**own, "texts": texts}.items() if value}:
        outputs[PROGRESS] = _with_marks(json.dumps(progress), secrets)
    if question is not None:
        outputs[QUESTION_KEY] = question
    data = json.dumps(outputs, ensure_ascii=False, separators=(",", ":")).encode()
    if len(data) > BYTES_MAX:
        cure = "store the data elsewhere and pass its path, or configure an XCom backend"
        raise Failure(f"the XCom values of this task have {len(data)} bytes, and prime keeps {BYTES_MAX}; {cure}")
    return data


def refuse_secrets(what: str, value: object, secrets: Mapping[str, str]) -> None:
    """Raise Failure if a value contains a secret. what: names the value in the message."""
    if name := secret_in(value, secrets):
        cure = "pass the name of the Variable or Connection, or move a plain setting to `variables` in the project file"
        raise Failure(f"{what} contains the secret {name}, and prime stores no secret there; {cure}")


def masked(text: str, secrets: Mapping[str, str]) -> str:
    """Return a text with `***` for each secret, so that prime keeps it."""
    for secret in sorted(map(str.strip, secrets.values()), key=len, reverse=True):
        text = text.replace(secret, "***") if len(secret) >= SHORT_SECRET else text
    return text


def write(record: Record, secrets: Mapping[str, str], question: TaskQuestion | None = None) -> None:
    """Leave a record as the outputs of this attempt. Raises Failure."""
    (job_folder("out") / OUTPUTS_FILE).write_bytes(encode(record, secrets, question))


def _is_plain(value: object, depth: int) -> bool:
    if isinstance(value, dict):
        return list(value) == sorted(value) and _is_plain([*value, *value.values()], depth)
    if isinstance(value, list):
        return depth < DEPTH_MAX and all(_is_plain(inner, depth + 1) for inner in value)
    if isinstance(value, str):
        return not re.search("[\ud800-\udfff]", value)
    if isinstance(value, float):
        return math.isfinite(value)
    return not isinstance(value, int) or abs(value) < 2**63


def _texts_in(value: object) -> Iterator[str]:
    pending = [value]
    while pending:
        part = pending.pop()
        if isinstance(part, dict):
            pending += [*part, *part.values()]
        elif isinstance(part, list):
            pending += part
        elif part is not None and not isinstance(part, bool):
            yield str(part)


def secret_in(value: object, secrets: Mapping[str, str]) -> str:
    """Return the name of a secret that prime would find in a value (`jobspec/task_outputs.py`); "" = none."""
    texts = {text.strip() for text in _texts_in(value)}
    whole = "\0".join(texts)
    for name, secret in secrets.items():
        if (sought := secret.strip()) and sought in (whole if len(sought) >= SHORT_SECRET else texts):
            return name
    return ""


def _with_marks(text: str, secrets: Mapping[str, str]) -> str:
    marks = {_escaped(secret): _mark(name) for name, secret in secrets.items() if len(secret.strip()) >= SHORT_SECRET}
    longest_first = sorted(marks, key=len, reverse=True)
    return re.sub("|".join(map(re.escape, longest_first)), lambda found: marks[found[0]], text) if marks else text


def _escaped(secret: str) -> str:
    return json.dumps(secret.strip())[1:-1]


def _mark(name: str) -> str:
    return f"«{zlib.crc32(name.encode()):x}»"  # JSON in ASCII has no such brackets
