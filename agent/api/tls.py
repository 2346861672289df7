"""TLS for the HTTP API. Every handshake checks the files, so a renewed certificate is used from the next one on.

Each certificate has its own context. The server name callback, which runs for every handshake, moves the connection to
the current one. While only one of the two files has been replaced, the old pair stays in use.
"""

from __future__ import annotations

import logging
import ssl
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from agent.config.settings import AgentConfig
from agent.errors import ConfigError

log = logging.getLogger(__name__)

OTHERS: Final = 0o007  # mode bits for users other than the owner and the group
FileVersions = tuple[tuple[int, int, int], ...]


class Certificate:
    """The certificate of the HTTP API and its key."""

    def __init__(self, certificate: Path, key: Path) -> None:
        """Load PEM files; the first contains the chain as well. Raises ConfigError if they cannot be used."""
        self._certificate = certificate
        self._key = key
        self.good_until = datetime.max.replace(tzinfo=UTC)
        """When the certificate in use expires."""
        self._versions = self._file_versions()
        self._current = self._load()
        self.context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        """The context to listen with. It has no certificate itself."""
        self.context.sni_callback = self._choose

    def _choose(self, connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        versions = self._file_versions()
        if versions != self._versions:
            self._versions = versions
            try:
                self._current = self._load()
            except ConfigError as error:
                log.warning("new certificate is invalid; still using the old one", extra={"error": str(error)})
        connection.context = self._current

    def _file_versions(self) -> FileVersions:
        """Return values that change with the files. Missing files are left out."""
        stats = [file.stat() for file in (self._certificate, self._key) if file.exists()]
        return tuple((stat.st_ino, stat.st_size, stat.st_mtime_ns) for stat in stats)

    def _load(self) -> ssl.SSLContext:
        from cryptography import x509  # slow to import. The first call is at the start, and only with TLS

        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)  # TLS 1.2 at least
        context.set_alpn_protocols(["http/1.1"])
        try:
            if self._key.stat().st_mode & OTHERS:
                raise ConfigError(
                    f"--tls-key {self._key}: every user on this host can access it. Run: chmod o= {self._key}"
                )
            context.load_cert_chain(self._certificate, self._key, password=_no_password)
            until = x509.load_pem_x509_certificate(self._certificate.read_bytes()).not_valid_after_utc
        except (OSError, ValueError) as error:  # an SSLError is an OSError
            reason = error.strerror if isinstance(error, OSError) else str(error)
            raise ConfigError(
                f"--tls-cert {self._certificate}, --tls-key {self._key}: cannot be used: {reason}. Expected two PEM "
                "files: the certificate with its chain, and its key without a password"
            ) from error
        self.good_until = until
        fields = {"file": str(self._certificate), "good_until": until.isoformat()}
        if until <= datetime.now(UTC):
            log.warning("certificate has expired; clients refuse it until it is renewed", extra=fields)
        else:
            log.info("certificate read", extra=fields)
        return context


def _no_password() -> str:
    """Reject an encrypted key. OpenSSL would ask for the password on the terminal."""
    raise ValueError("the key is password-protected")


def certificate(config: AgentConfig) -> Certificate | None:
    """Load the certificate that the settings name. None means plain HTTP. Raises ConfigError."""
    return Certificate(Path(config.tls_cert), Path(config.tls_key)) if config.tls_cert else None
