"""The checks of scripts read only a bounded part of a large library, so that an apply stays fast."""

import os

import pytest

from agent.jobspec.checks.mistakes.script_files import CHARACTERS_MAX, FILES_MAX, ScriptFiles, parts_of
from agent.jobspec.checks.script_reads import scripts_in
from agent.jobspec.file_archive import pack


@pytest.mark.parametrize(("modules", "padding", "read"), [(3, 0, 3), (300, 0, FILES_MAX), (9, CHARACTERS_MAX // 4, 4)])
def test_a_chain_of_imports_is_followed_up_to_a_limit_and_the_rest_may_set_anything(modules, padding, read):
    texts = {f"m{number}.py": f"import m{number + 1}  # {'x' * padding}\n" for number in range(modules)}
    parts = ScriptFiles(texts).reached(parts_of("the script", "python m0.py", is_entry=True))
    assert len({part.file for part in parts} & texts.keys()) == read
    assert any("" in part.sourced for part in parts) == (read < modules)


def test_small_archives_do_not_make_each_job_unpack_its_library_again():
    library, _listing = pack({"library.py": os.urandom(50_000).hex().encode()}, ())
    archives = [library, *(pack({f"job{number}.py": b"pass"}, ())[0] for number in range(8))]
    assert scripts_in(archives)["library.py"] is scripts_in(archives)["library.py"]


def test_a_small_archive_that_jobs_share_is_unpacked_once():
    shared, _listing = pack({"shared.sh": b"echo shared"}, ())
    first = scripts_in([shared])["shared.sh"]
    for number in range(8):
        own, _listing = pack({f"job{number}.py": b"pass"}, ())
        assert scripts_in([shared, own])["shared.sh"] is first
