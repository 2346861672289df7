"""Secrets, and output with them, for the tests of masking."""

from __future__ import annotations

import itertools
import random

TOKEN = "s3cr3t-t0ken-9f3e"
PEM = "-----BEGIN TEST-----\nTUlJRXZRSUJBREFOQmdrcWhraUc5dzBCQVFFRkFBU0NCS2N3Z2dT\nZw==\n-----END TEST-----\n"


def random_case(chance: random.Random) -> tuple[list[str], list[bytes]]:
    """Secrets of so few letters that they overlap, and the chunks of a text with them and their parts."""
    letters = chance.choice(["ab", "aaab\n", "abcä \r\n", "abcdefghijkl\n"])

    def word(least: int, most: int) -> str:
        return "".join(chance.choices(letters, k=chance.randint(least, most)))

    values = [word(7, 24) for _ in range(chance.randint(1, 3))]
    pieces = []
    for value in chance.choices(values, k=chance.randint(0, 8)):
        cut = chance.randrange(len(value))
        pieces.append(chance.choice([value, value.replace("\n", "\r\n"), value[:cut], value[cut:], word(0, 6)]))
    text = "".join(pieces).encode()
    cuts = sorted(chance.choices(range(len(text) + 1), k=chance.choice([0, 3, 20, 200])))
    return values, [text[start:end] for start, end in itertools.pairwise([0, *cuts, len(text)])]
