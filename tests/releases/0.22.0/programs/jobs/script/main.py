"""A script that uses both names of its folder."""

import os
from pathlib import Path

inputs = Path(os.environ["JOB_DIR"], "in")
print("wrote orders", sum(int(file.read_text()) for file in inputs.rglob("*.csv")))
Path("page-1").write_text("rows")
(inputs / "page-2").write_text("rows")
print("wrote pages", len([*inputs.glob("page-*")]), len([*Path().glob("page-*")]))
Path("page-1").replace("data/de.csv")
print("wrote replaced", (inputs / "data/de.csv").read_text())
print("wrote config", os.environ["COUNTRY"] == "de")
