"""The config URL of the task `sql`: which database it names, and which parts of it no message may show.

No error of this module quotes the URL. In a malformed one, the password can be anywhere.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, quote, quote_plus, unquote, unquote_plus

from prime._contract import WRONG_CONFIG

from ..reporting import Failure
from .dialects import REDSHIFT, Dialect, dialect_of

POSTGRESQL: Final = "postgresql"
DUCKDB: Final = "duckdb"
SQLITE: Final = "sqlite"
MEMORY: Final = ":memory:"

_OWN_DRIVERS: Final = {
    "postgresql": POSTGRESQL,
    "postgres": POSTGRESQL,
    "postgresql+psycopg": POSTGRESQL,
    "duckdb": DUCKDB,
    "sqlite": SQLITE,
    "sqlite+pysqlite": SQLITE,
}
_SCHEME: Final = re.compile(r"[A-Za-z][\w+]*")
_HOST: Final = r"(\[[^\]]*\]|[^:\[\],]*)(:\d*)?"
_HOSTS: Final = re.compile(f"{_HOST}(,{_HOST})*")
_SECRET_VALUE: Final = re.compile(r"(?:pass|pwd|secret|token|key|credential)[\w-]*=(\{[^}]*\}|[^&]*)", re.IGNORECASE)
_REDSHIFT_HOST: Final = re.compile(r"\.redshift(-serverless)?\.amazonaws\.com\b", re.IGNORECASE)
_SECRET_NAME: Final = re.compile(r"(pass|pwd|secret|token|key|credential)(?!.*(file|path)$)", re.IGNORECASE)
_EXAMPLES: Final = "postgresql://USER:PASSWORD@HOST/DATABASE, duckdb:////PATH or sqlite:////PATH"
_ENCODE: Final = "in user and password, write @ as %40, / as %2F, ? as %3F, & as %26, % as %25 and a space as %20"


class Url(NamedTuple):
    """The URL of a database.

    Attributes:
        scheme: in lower case, such as `mysql+pymysql`.
        rest: the text after `://`.
        arguments: further ones for the driver, from the config CONNECT_ARGS.
    """

    scheme: str
    rest: str
    arguments: dict[str, Any]

    @property
    def driver(self) -> str:
        """POSTGRESQL, DUCKDB or SQLITE; "" for a database that is reached through SQLAlchemy."""
        return _OWN_DRIVERS.get(self.scheme, "")

    @property
    def backend(self) -> str:
        """The kind of database, without the name of a driver."""
        return self.driver or self.scheme.partition("+")[0]

    @property
    def dialect(self) -> Dialect:
        """The rules of the database. Redshift is often reached with a driver for PostgreSQL."""
        return REDSHIFT if _REDSHIFT_HOST.search(self.rest.rpartition("@")[2]) else dialect_of(self.backend)

    @property
    def options(self) -> dict[str, Any]:
        """The values after `?`."""
        return dict(parse_qsl(self.rest.partition("?")[2]))

    def secrets(self) -> set[str]:
        """Return passwords and tokens in each form in which a driver can print them."""
        found = {self.rest.rpartition("@")[0].partition(":")[2], *_SECRET_VALUE.findall(self.rest)}
        for value in self.options.values():  # a connection string of ODBC is one value
            for part in value.split(";"):
                found.update(secret.strip("{}") for secret in _SECRET_VALUE.findall(part))
        found.update(
            text for name, text in self.arguments.items() if isinstance(text, str) and _SECRET_NAME.search(name)
        )
        plain = {decode(secret) for secret in found for decode in (unquote, unquote_plus)}
        encoded = {form for text in plain for form in (quote(text), quote(text, ""), quote_plus(text))}
        escaped = {form for text in plain for form in (repr(text)[1:-1], repr(text.encode(errors="replace"))[2:-1])}
        return (found | plain | encoded | escaped) - {""}

    def path(self) -> str:
        """Return the file of an embedded database, MEMORY, or the name of a service such as `md:sales`.

        Raises:
            Failure: the file would be deleted with the attempt's folder.
        """
        written = self.rest.partition("?")[0]
        path = os.path.expanduser(os.path.expandvars(unquote(written[1:])))  # noqa: PTH111 - the text must stay as it is
        if written.startswith("/") and (path == MEMORY or Path(path).is_absolute()):
            return path
        if written.startswith("/") and self.driver == DUCKDB and re.match(r"\w+:", path):
            return path
        if written.startswith("/") and (variable := re.match(r"\$\{?(\w+)", path)):
            raise Failure(f"the path in URL begins with the variable {variable[1]}, which is not set", WRONG_CONFIG)
        raise Failure(
            "URL has no absolute path, so the database would be deleted with the attempt's folder; write four slashes, "
            f"as in {self.driver}:////var/lib/data/sales.db, or {self.driver}:///{MEMORY} to keep nothing",
            WRONG_CONFIG,
        )


def parse_url(text: str, arguments: str = "") -> Url:
    """Return the URL in the config values URL and CONNECT_ARGS. Raises Failure."""
    if not text.strip():
        raise Failure(f"the config URL is not set; expected {_EXAMPLES}", WRONG_CONFIG)
    scheme, separator, rest = text.strip().partition("://")
    if not separator or not _SCHEME.fullmatch(scheme):
        raise Failure(f"the config URL is not a URL; expected {_EXAMPLES}", WRONG_CONFIG)
    url = Url(scheme.lower(), rest, _arguments(arguments))
    if url.driver in (DUCKDB, SQLITE):
        url.path()
        return url
    # Drivers split an ambiguous URL in different ways, and then print a part of the password as host or port.
    user, _, place = rest.rpartition("@")
    if re.search(r"[@/?]", user) or not _HOSTS.fullmatch(re.split(r"[/?]", place)[0]):
        raise malformed(url)
    return url


def _arguments(text: str) -> dict[str, Any]:
    try:
        found = json.loads(text.strip() or "{}")
    except ValueError:
        found = None
    if not isinstance(found, dict):
        expected = 'a JSON object such as {"private_key_file": "key.p8"}; write a secret as {{ toJson .secret.NAME }}'
        raise Failure(f"the config CONNECT_ARGS is malformed; expected {expected}", WRONG_CONFIG)
    return found


def malformed(url: Url) -> Failure:
    """Return the error for a URL that cannot be split into its parts."""
    expected = f"{url.scheme}://USER:PASSWORD@HOST:PORT/DATABASE?OPTION=VALUE"
    return Failure(
        f"the config URL is malformed or has an unknown option; expected {expected}; {_ENCODE}", WRONG_CONFIG
    )
