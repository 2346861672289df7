"""A job that uses a script or data from its checkout is rejected if its runs would lack them."""

from __future__ import annotations

import json
import time

import pytest

from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.project.trees import write

RUN = "python3 scripts/export.py --full"


@pytest.mark.parametrize(
    ("job", "is_warned"),
    [
        pytest.param({"run": RUN}, False, id="it gets the project"),
        pytest.param({"run": RUN, "files": []}, True, id="no files"),
        pytest.param({"run": RUN, "files": ["notes.txt"]}, True, id="other files"),
        pytest.param({"run": "date && ZONE=eu ./scripts/export.py", "files": []}, True, id="as a command"),
        pytest.param({"steps": {"export": {"run": RUN}}, "files": []}, True, id="in a step"),
        pytest.param({"run": RUN, "files": ["scripts"]}, False, id="sent"),
        pytest.param({"run": RUN, "files": ["."]}, False, id="the whole project"),
        pytest.param({"run": f"cd /srv/shop && {RUN}", "files": []}, False, id="in another folder"),
        pytest.param({"run": f"git clone /srv/shop . && {RUN}", "files": []}, False, id="cloned"),
        pytest.param({"run": "echo scripts/export.py", "files": []}, False, id="only mentioned"),
        pytest.param({"run": "python3 generated.py"}, False, id="not in the checkout"),
        pytest.param({"run": RUN, "files": [], "allow": ["unsent_file"]}, False, id="allowed"),
    ],
)
def test_a_script_that_is_not_sent_is_reported(tmp_path, job, is_warned):
    project = f"project: shop\njobs:\n  export: {json.dumps(job)}\n"
    write(tmp_path, {"prime.yaml": project, "scripts/export.py": "print(1)\n", "notes.txt": "x"})
    problems = validate(load_folder(tmp_path)).problems
    assert [(problem.check, problem.severity) for problem in problems] == [("unsent_file", "error")] * is_warned


PROJECT = {
    **dict.fromkeys(["data/a.csv", "data/b.csv", "out/old.csv", "report.csv", "test/orders.sql"], "1\n"),
    **dict.fromkeys(["app.ini", "ids.txt", "etl/settings.json", "etl/local_settings.py", "logs/.DS_Store"], "\n"),
}
GLOB = 'glob.glob("data/*.csv")'
HERE = "HERE = Path(__file__).resolve().parent\n"
LOADER = """
class Loader:
    def __init__(self, folder):
        self.folder = folder
    def load(self):
        return os.listdir(self.folder)
"""
SAVES = 'def save():\n    frame.to_csv("ids.txt")\n'
INBOX = {"params": {"inbox": {"default": "data"}}}


def unsent(folder, keys, script=""):
    """Return the paths that the errors name, for a job that runs etl/load.py unless `keys` say otherwise."""
    job = ({} if "task" in keys else {"run": "python3 etl/load.py"}) | {"files": ["etl/load.py"]} | keys
    project = f"project: shop\njobs:\n  load: {json.dumps(job)}\n"
    write(folder, {"prime.yaml": project, "etl/load.py": script, **PROJECT})
    return named_in(validate(load_folder(folder)).problems)


def named_in(problems):
    assert all(problem.severity == "warning" or problem.check == "unsent_file" for problem in problems), problems
    messages = [problem.message for problem in problems if problem.check == "unsent_file"]
    return "".join(message.removeprefix("the job ").removeprefix("uses ").partition(", but")[0] for message in messages)


@pytest.mark.parametrize(
    ("script", "missing"),
    [
        (GLOB, "data"),
        ('config.read("app.ini")', "app.ini"),
        ('if os.path.exists("data/a.csv"): pass', "data/a.csv"),
        ('Path("data").rglob("*.csv")', "data"),
        ('Path.cwd().glob("*.csv")', "report.csv"),
        ('glob.glob("*.csv", root_dir="data")', "data"),
        ('os.walk("data")', "data"),
        (HERE + '(HERE.parent / "data").iterdir()', "data"),
        (HERE + 'json.loads((HERE / "settings.json").read_text())', "etl/settings.json"),
        ('glob.glob(os.path.join(os.path.dirname(__file__), "..", "data", "*.csv"))', "data"),
        ('DATA = "data"\ndef main():\n    glob.glob(f"{DATA}/{day}*.csv")\nmain()', "data"),
        ('def load(folder):\n    os.listdir(folder)\nload("data")', "data"),
        ('def load(folder="data"):\n    os.listdir(folder)\nload()', "data"),
        ('parser.add_argument("-i", "--input-dir", default="data")\nos.listdir(args.input_dir)', "data"),
        ('os.listdir(os.environ.get("INBOX", "data"))', "data"),
        ('CONFIG = {"input": "data"}\nos.listdir(CONFIG["input"])', "data"),
        ('os.makedirs("data", exist_ok=True)\nos.listdir("data")', "data"),
        ('try:\n    open("ids.txt")\nexcept OSError:\n    pass', "ids.txt"),
        ("try:\n    import local_settings\nexcept ImportError:\n    pass", "etl/local_settings.py"),
        ('shutil.copy("app.ini", "report.csv")', "app.ini"),
        ('pd.read_csv("data/a.csv").to_csv("report.csv")\nopen("ids.txt")', "data/a.csv, ids.txt"),
        ('subprocess.run("cat data/*.csv | load > report.csv", shell=True)', "data"),
        ('os.system(f"load --day {day} < ids.txt")', "ids.txt"),
        ('subprocess.run("cat data/*.csv", shell=True, cwd="/srv")', ""),
        ('logging.getLogger("app.ini")', ""),
        (LOADER + 'Loader("data").load()', "data"),
        ('class Settings:\n    inbox = "data"\nos.listdir(Settings.inbox)', "data"),
        (LOADER + 'Loader("/srv/data").load()', ""),
        ('inbox.glob("data/*.csv")', ""),
        ('glob.glob("data/*.json")', ""),
        ('glob.glob("/srv/data/*.csv")', ""),
        ('glob.glob(f"{root}/data/*.csv")', ""),
        ('os.listdir("logs")', ""),
        (f"# {GLOB}", ""),
        (f"def unused():\n    {GLOB}", ""),
        (f'os.chdir("/srv")\n{GLOB}', ""),
        (f'urlretrieve(url, f"data/{{day}}.csv")\n{GLOB}', ""),
        (f"archive.extractall()\n{GLOB}", ""),
        ('print(row["data"], response.get("data"), "report.csv")\nrun(mode="test")', ""),
        ('with open("report.csv", "w") as file: pass\nupload("report.csv")', ""),
        ('OUT = Path("out")\nif not OUT.exists():\n    OUT.mkdir()\n(OUT / "old.csv").write_text("")', ""),
        ('def keep(path):\n    frame.to_csv(path)\nkeep("report.csv")', ""),
        ('logging.basicConfig(filename="ids.txt")', ""),
        ('seen = open("ids.txt").read()\nopen("ids.txt", "w").write(seen)', "keeps data in ids.txt"),
        (SAVES + 'if os.path.exists("ids.txt"):\n    load("ids.txt")\nsave()', "keeps data in ids.txt"),
        (SAVES + 'save()\npd.read_csv("ids.txt")', ""),
        (SAVES + 'if os.path.exists("ids.txt"):\n    os.remove("ids.txt")\nsave()', ""),
        ('os.chdir("data")\nopen("a.csv")', "data/a.csv"),
        ('a = b + "/x"\nb = a + a\nos.listdir(a)', ""),
    ],
)
def test_the_inputs_of_a_python_script_are_reported(tmp_path, script, missing):
    assert unsent(tmp_path, {}, script) == missing


@pytest.mark.parametrize(
    ("script", "missing"),
    [
        ("for name in data/*.csv; do echo $name; done", "data"),
        ("if [ -f app.ini ]; then . ./app.ini; fi", "app.ini"),
        ("find data -name '*.json' | xargs load", "data"),
        ('count=$(find "./data/" -type f | wc -l)', "data"),
        ('while read -r id; do load "$id"; done < ids.txt', "ids.txt"),
        ('echo "$(cat data/*)"', "data"),
        ('HERE="$(cd "$(dirname "$0")" && pwd)"\nfor name in "$HERE"/data/*.csv; do load $name; done', "data"),
        ('ls "${INBOX:-data}"', "data"),
        ("cd data\nwc -l *", "data"),
        ("python3 etl/load.py --input=data --output out", "data"),
        ("cp app.ini report.csv", "app.ini"),
        ("echo could not find data/a.csv # or ids.txt", ""),
        ("cat <<END\nids.txt\nEND\ndate", ""),
        ("dbt test", ""),
        ("grep -q 7 ids.txt || echo 7 >> ids.txt", "keeps data in ids.txt"),
        ("echo 7 >> ids.txt\nload ids.txt", "keeps data in ids.txt"),
        ("sort -u ids.txt > sorted\nmv sorted ids.txt", "keeps data in ids.txt"),
        ("echo 7 >> ids.txt", ""),
        (": > ids.txt\necho 7 >> ids.txt\ncat ids.txt", ""),
        ("if [ -f ids.txt ]; then rm ids.txt; fi\necho 7 >> ids.txt\ncat ids.txt", ""),
        ("cd etl\ncat settings.json", "etl/settings.json"),
        ("cat app.ini\ncd /srv\ncat ids.txt", "app.ini"),
        ("(cd /srv; cat ids.txt)\ncat app.ini", "app.ini"),
        ("pushd /srv\ncat ids.txt\npopd\ncat app.ini", "app.ini"),
        ("cd\ncat ids.txt", ""),
        ("find /srv/data -type f", ""),
        ("find . -name '*.csv' -delete", ""),
        ('ls "$HOME/data" "$JOB_DIR/out"', ""),
        ("export > report.csv\nupload report.csv", ""),
        ("mkdir -p out\ncurl -o out/new.csv https://example.com/data/a.csv\nload out/*.csv", ""),
        ("ln -sf /var/lib/shop/ids.txt ids.txt\ncat ids.txt", ""),
        ("ln -sfn /var/lib/shop/data data\ncat data/a.csv", ""),
        ("tar -xzf /srv/data.tgz\ncat data/a.csv", ""),
    ],
)
def test_the_inputs_of_a_shell_script_are_reported(tmp_path, script, missing):
    assert unsent(tmp_path, {"run": script}) == missing


@pytest.mark.parametrize(
    ("script", "keys", "missing"),
    [
        pytest.param(GLOB, {"files": ["etl", "data"]}, "", id="sent"),
        pytest.param(GLOB, {"files": ["etl", "data/a.csv"]}, "data/b.csv", id="partly sent"),
        pytest.param(HERE + 'open(HERE / "settings.json")', {"files": ["etl"]}, "", id="sent with its script"),
        pytest.param('os.listdir(os.environ["INBOX"])', {"env": {"INBOX": "data"}}, "data", id="in a variable"),
        pytest.param('os.listdir(os.getenv("INBOX", "data"))', {"env": {"INBOX": "/srv"}}, "", id="overridden"),
        pytest.param(
            "", {"task": {"name": "python", "config": {"FILE": "etl/load.py", "ARGS": "data"}}}, "data", id="in ARGS"
        ),
        pytest.param(GLOB, {"run": "fetch --to data\npython3 etl/load.py"}, "", id="created by a command"),
        pytest.param("", INBOX | {"run": "ls {{ shellQuote .params.inbox }}"}, "data", id="in a param"),
        pytest.param("", INBOX | {"run": "ls $INBOX", "env": {"INBOX": "{{ .params.inbox }}"}}, "data", id="passed on"),
        pytest.param("", INBOX | {"run": "ls /srv/{{ .params.inbox }}"}, "", id="part of a path"),
        pytest.param("zip.extractall()", {"run": "python3 etl/load.py\ncat data/a.csv"}, "", id="unpacked by a script"),
        pytest.param(GLOB, {"run": "echo done"}, "", id="not run"),
    ],
)
def test_the_job_decides_which_inputs_are_missing(tmp_path, script, keys, missing):
    assert unsent(tmp_path, keys, script) == missing


@pytest.mark.parametrize(
    ("name", "config", "missing"),
    [
        ("conf.json", '{"input": "data", "output": "out"}', "data"),
        ("conf.yaml", "paths:\n  input: data/  # daily\n  output: out\n", "data"),
        ("conf.ini", "[paths]\r\ninput = ./data\r\n# input = test\r\n", "data"),
        ("conf.toml", 'input = "/srv/data"\nschema = "test"\n', ""),
        ("conf.json", '{"input": "out", "output": "out"}', ""),
        ("conf.yaml", "dev:\n  input: data\nprod:\n  input: /srv/data\n", ""),
    ],
)
def test_a_folder_that_a_config_file_names_is_reported(tmp_path, name, config, missing):
    write(tmp_path, {f"etl/{name}": config, "etl/unread.yaml": "input: test\n"})
    script = f'conf = parse(HERE / "{name}")\nos.listdir(conf["input"])\nframe.to_csv(conf["output"])'
    assert unsent(tmp_path, {"files": ["etl"]}, HERE + script) == missing


@pytest.mark.parametrize(
    ("config", "missing"),
    [("INBOX=data", "data"), ('ROOT=$(pwd)\nexport INBOX="$ROOT/data"', "data"), ("INBOX=$HOME/data", "")],
)
def test_a_folder_that_a_sourced_file_names_is_reported(tmp_path, config, missing):
    write(tmp_path, {"etl/config.sh": config})
    assert unsent(tmp_path, {"files": ["etl"], "run": '. etl/config.sh\ncat "$INBOX"/*.csv'}) == missing


def test_a_function_is_judged_by_its_own_code(tmp_path):
    jobs = f"import glob\nimport prime\n\n@prime.job\ndef load():\n    {GLOB}\n\n@prime.job\ndef other():\n    pass\n"
    write(
        tmp_path, {"prime.yaml": "project: shop\n", "this.yaml": "files: [app.ini]\n", "jobs/jobs.py": jobs, **PROJECT}
    )
    assert named_in(validate(load_folder(tmp_path)).problems) == "data"


@pytest.mark.parametrize(
    "line",
    ["gzip -c parts/{0}.csv > out/{0}.gz", "mkdir out/{0}; load parts/{0}.csv", "cp parts/{0}/*.csv out/{0}/$DAY"],
)
def test_a_generated_script_with_thousands_of_paths_is_checked_quickly(tmp_path, line):
    write(tmp_path, {"etl/all.sh": "\n".join(["cat data/*.csv", *map(line.format, range(5000))])})
    started_s = time.process_time()
    assert unsent(tmp_path, {"files": ["etl"], "run": "bash etl/all.sh"}) == "data"
    assert time.process_time() - started_s < 5
