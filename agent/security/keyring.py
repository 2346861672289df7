"""The encryption of secrets: AES-256-GCM with keys from a file that only this agent's user can read (P8).

The file has one key per line, 64 hexadecimal digits. Empty lines and lines that begin with `#` are skipped. The first
key is the *current* one. Every key decrypts. The current key encrypts once the other agents have it too; until then a
shared one does. The file is changed in three steps, as the cluster's key is (`cluster_keys`). `key_rotation.py` does
the agents' part. A key's id is the first 8 hexadecimal digits of its SHA-256.

    ciphertext = version 1 u8 | key id, 4 bytes | nonce, 12 bytes | AES-256-GCM ciphertext and tag

The first five bytes and the context are authenticated too, so a secret copied to another name does not decrypt. Nonces
are random, which is safe for 2**32 encryptions with one key (NIST SP 800-38D, 8.3).
"""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from agent.errors import Refusal
from agent.security.cluster_keys import fingerprint, new_key
from agent.security.key_file import KEY_BYTES, KeyFileError, KeyFileMissing, keys_in, read
from agent.util.files import write_whole

VERSION: Final = 1
_KEY_ID_BYTES: Final = 4
_NONCE_BYTES: Final = 12
_TAG_BYTES: Final = 16
_HEADER_BYTES: Final = 1 + _KEY_ID_BYTES
HEADER: Final = "# Keys of this cluster's secrets. Without them the secrets are lost.\n"


class SecretError(Exception):
    """A secret cannot be decrypted. The message contains neither the secret nor its ciphertext."""


class Keyring:
    """The keys of one agent. `repr` shows their ids, never the keys.

    Attributes:
        lasting: ids of the keys with which a secret may stay encrypted: the current one and the one that will follow
            it.
        filed: ids of the keys in the file.
        text: the content of the file, for an agent that joins.
    """

    def __init__(self, keys: Sequence[bytes], following: int = 0) -> None:
        """Create a keyring. Raises KeyFileError for no keys, a duplicate, or a key of another length.

        keys: 32 bytes each, the current one first. following: the index of the key that will become the first; 0: none.
        """
        if not keys:
            raise KeyFileError("a keyring needs at least one key")
        if any(len(key) != KEY_BYTES for key in keys):
            raise KeyFileError(f"a key must be {KEY_BYTES} bytes long")
        self._ciphers = {_key_id(key): AESGCM(key) for key in keys}  # the current one first
        if len(self._ciphers) != len(keys):
            raise KeyFileError("two keys have the same id; if a key is in the file twice, remove one")
        self.lasting = frozenset((self.ids[0], self.ids[following]))
        self.filed = self.ids
        self.text = HEADER + "".join(f"{key.hex()}{' next' * (0 < following == at)}\n" for at, key in enumerate(keys))
        self._sealing: str | None = self.ids[0]

    @classmethod
    def open(cls, path: Path, create: bool) -> Keyring:  # noqa: FBT001  `create` is the one question there is
        """Read the key file. With `create`, create it with one new key if it is missing.

        Raises KeyFileError if the file is missing, readable by its group or others, or has no valid keys.
        """
        try:
            text = key_file_text(path)
        except KeyFileMissing:
            if not create:
                raise
            create_key_file(path, HEADER + new_key().hex())
            text = key_file_text(path)
        return cls.parse(text, path)

    @classmethod
    def parse(cls, text: str, path: Path) -> Keyring:
        """Return the keys in the text of a key file. Raises KeyFileError."""
        keys: list[bytes] = []
        following = 0
        for _place, key, is_next in keys_in(text, str(path)):
            following = len(keys) if is_next else following
            keys.append(key)
        try:
            return cls(keys, following)
        except KeyFileError as error:
            raise KeyFileError(f"{path}: {error}") from error

    def __repr__(self) -> str:
        return f"Keyring(current={self.current_id!r}, ids={self.ids!r})"

    @property
    def current_id(self) -> str:
        """Id of the first key in the file: 8 hexadecimal digits."""
        return self.ids[0]

    @property
    def ids(self) -> tuple[str, ...]:
        """Ids of all keys, the current one first."""
        return tuple(key_id.hex() for key_id in self._ciphers)

    def use(self, other: Keyring, keep: Collection[str], shared: Collection[str] = ()) -> None:
        """Replace the keys with those of another keyring, in all threads, and keep the own ones in `keep`.

        The key that encrypts stays the same. Raises KeyFileError if the other keyring may be another cluster's: it has
        no own key, no shared one, and not all in `keep`.

        Args:
            other: the keys of the changed file.
            keep: ids of the keys that encrypt the cluster's secrets.
            shared: ids of the keys that most other agents have.
        """
        filed = set(other.filed)
        if not (filed & {*self.ids, *shared} or (keep and filed.issuperset(keep))):
            raise KeyFileError(
                f"expected one of the keys in use ({', '.join(self.ids)}), got only {', '.join(other.filed)}: is this "
                "another cluster's file? Put the old keys after the new one, or copy another agent's file"
            )
        kept = {
            key_id: cipher
            for key_id, cipher in self._ciphers.items()
            if key_id.hex() in keep or key_id.hex() == self._sealing
        }
        self._ciphers = other._ciphers | kept
        self.lasting = other.lasting
        self.filed = other.filed
        self.text = other.text

    @property
    def shared(self) -> bool:
        """Whether there is a key to encrypt with."""
        return self._sealing is not None

    def seal_with(self, key_id: str | None) -> None:
        """Encrypt with this key from now on. None: do not encrypt, because no other agent could decrypt it."""
        self._sealing = key_id

    def encrypt(self, plaintext: str, *, context: str) -> bytes:
        """Return the encrypted text. context: "project/namespace/name"; the same one is needed to decrypt.

        Raises Refusal if this agent has no key that others have.
        """
        if self._sealing is None:
            text = (
                "no other agent shares a key with this one, so none could read the secret; copy the key file "
                "(secret.key) from another agent to this one, or send the request to another agent"
            )
            raise Refusal("unavailable", text, 503, retry_after_s=5)
        sealing = bytes.fromhex(self._sealing)
        cipher = self._ciphers[sealing]
        header = bytes([VERSION]) + sealing
        nonce = os.urandom(_NONCE_BYTES)
        return header + nonce + cipher.encrypt(nonce, plaintext.encode(), header + context.encode())

    def decrypt(self, ciphertext: bytes, *, context: str) -> str:
        """Return the text passed to `encrypt`. Raises SecretError."""
        if len(ciphertext) < _HEADER_BYTES + _NONCE_BYTES + _TAG_BYTES or ciphertext[0] != VERSION:
            raise SecretError(f"secret {context}: not encrypted by this program, or by a later version. Store it again")
        header = ciphertext[:_HEADER_BYTES]
        sealed = ciphertext[_HEADER_BYTES:]
        key_id = header[1:]
        if (cipher := self._ciphers.get(key_id)) is None:
            raise SecretError(
                f"secret {context}: encrypted with key {key_id.hex()}, but this agent has {', '.join(self.ids)}. "
                "Add that key to its key file, or store the secret again"
            )
        try:
            return cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], header + context.encode()).decode()
        except InvalidTag:
            raise SecretError(
                f"secret {context}: does not decrypt with key {key_id.hex()}: it was changed, or stored under another "
                "name. Store it again"
            ) from None


def sealed_with(ciphertext: bytes) -> str:
    """Return the id of the key that encrypted it."""
    return ciphertext[1:_HEADER_BYTES].hex()


def _key_id(key: bytes) -> bytes:
    return bytes.fromhex(fingerprint(key))[:_KEY_ID_BYTES]


def key_file_text(path: Path, *, any_owner: bool = False) -> str:
    """Return the text of the key file. any_owner: as in `read_private`. Raises KeyFileError."""
    missing = ". Restore it from a copy; without it the stored secrets cannot be read"
    return read(path, "add a new key", missing, any_owner=any_owner)[0]


def derived_key(cluster_key: bytes, cluster: str) -> str:
    """Return the first key of a new cluster's secrets, derived from the cluster's key with HKDF-SHA256 (RFC 5869).

    It is the same on all founders.
    """
    return HKDF(SHA256(), KEY_BYTES, salt=cluster.encode(), info=b"prime secrets").derive(cluster_key).hex()


def create_key_file(path: Path, text: str) -> None:
    """Create the key file completely and durably, or not at all. An existing file is kept. Raises KeyFileError."""
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_whole(path, f"{text.rstrip()}\n")
    except OSError as error:
        raise KeyFileError(f"cannot create key file {path}: {error.strerror or error}") from error
