"""A script that packs its folder."""

import os
import shutil
from pathlib import Path

password = os.environ["PASSWORD"]
archive = Path(shutil.make_archive(f"{os.environ['JOB_DIR']}/out/site", "tar", "."))
print("wrote password in the archive", f"'{password}'".encode() in archive.read_bytes())
