"""A secret belongs to the first key of a Variable that is written into it, also if two writes are proposed at once."""

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Secret
from tests.runtable.builders import START_MS, Driver


def test_another_key_is_refused_until_a_person_has_set_the_secret() -> None:
    driver = Driver().found()
    driver.say(c.PutProject(START_MS, "p"))

    def put(key: str, *, by_person: bool = False) -> str:
        return driver.say(c.PutSecret(START_MS, "p", "n", "A", Secret(b"1", START_MS, key), unblocks=by_person)).code

    assert [put(key) for key in ("a", "A", "a", "", "A")] == ["ok", "exists", "ok", "ok", "ok"]
    assert [put("a", by_person=True), put("A")] == ["ok", "exists"]
