"""A secret belongs to the first key of a Variable that is written into it, also if two writes are proposed at once."""

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Secret
from tests.runtable.builders import START_MS, Driver


def test_another_key_is_refused_until_a_person_has_set_the_secret() -> None:
    driver = Driver().found()
    driver.say(c.PutProject(START_MS, "p"))
    writes = (c.PutSecret(START_MS, "p", "n", "A", Secret(b"1", START_MS, key)) for key in ("a", "A", "a", "", "A"))
    assert [driver.say(write).code for write in writes] == ["ok", "exists", "ok", "ok", "ok"]
