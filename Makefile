# Each target is one command that can be typed without make.
MAKEFLAGS += --no-print-directory # otherwise `make pages` sees output that the pages do not show
INSTALL = .venv/bin/python scripts/install --editable --no-compile --extras
PEERS = bench,fast
FIRST_FIGURES = --runs 100 --alone 10 --rounds 1 --agents 1 --peers --ticks 0 --finished 0
# WSL sets NAME to the host's name, so only the command line may choose a benchmark.
NAME =
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' Makefile)

##@ Everyday
help:    ## list the targets
	@awk -F ':[^#]*## ' '/^##@ / { printf "%s%s:\n", groups++ ? "\n" : "", substr($$0, 5) } \
	  /^[a-z-]+:.*## / { printf "  %-18s %s\n", $$1, $$2 }' Makefile
	@printf '\nBenchmarks, for make bench NAME=...:\n'
	@awk -F '"""' 'FNR == 1 { split(FILENAME, path, "/"); printf "  %-18s %s\n", path[3], $$2 }' tests/bench/*/__init__.py
demo:    ## run the README's demo
	scripts/demo
check:   ## run the static checks and the quick tests
	scripts/check
check-all: ## run everything that CI runs
	scripts/check all
format: setup ## format the code and apply Ruff's fixes
	.venv/bin/ruff format . && .venv/bin/ruff check --fix . && scripts/prettier --write
reference: setup ## regenerate docs/reference, the generated parts of other pages and deploy/prime.toml
	.venv/bin/python -m tests.reference
setup: ## create .venv with the development tools
	scripts/setup dev

##@ Individual checks
style: setup ## check formatting and lint rules
	.venv/bin/ruff format --check . && .venv/bin/ruff check . && scripts/prettier --check
types: setup ## run the type checker
	.venv/bin/mypy
imports: setup ## check that imports follow the layers
	.venv/bin/lint-imports --no-logo
test: setup ## run all tests in one process
	.venv/bin/pytest
cover: setup ## report test coverage, except for the supervisor and the watchdog, which cannot be measured
	.venv/bin/coverage erase && .venv/bin/pytest --cov --cov-report= -m "not walk"
	.venv/bin/coverage report --omit='executors/supervisor.py,executors/watchdog*.py' --fail-under=95 --skip-covered --sort=cover
audit: ## scan the dependencies and the code for known vulnerabilities; needs access to PyPI
	scripts/audit

##@ Longer test runs
long: setup ## run the tests that CI shortens, with more seeds, examples and data
	.venv/bin/pytest -q tests/e2e/batch_elections.py tests/e2e/shared_folders.py
	LONG=1 .venv/bin/python -m tests.framework.lanes --lanes $${LANES:-4} --results .venv/long --timeout 1800 $$(grep -rl --include='test_*.py' -e tests.framework.effort -e tests.e2e.dags -e 'from hypothesis' tests)
search:  ## look for flaky tests by varying the order and examples under load, without containers or real agents: ROUNDS=10
	for round in $$(seq $${ROUNDS:-10}); do seed=$$(od -An -N3 -tu4 /dev/urandom | tr -d ' '); echo "SEED=$$seed"; \
	  LONG=1 SEED=$$seed LANES=5 MARKERS="not docker and not e2e and not slow" scripts/check || exit; done
stalls: setup ## run the checks while pausing a test process or an agent for two seconds about once a minute: SIZE=all EVERY=60
	.venv/bin/python -m tests.framework.stalls --every $${EVERY:-60} scripts/check $(SIZE)
future:  ## run the tests, examples and pages with the clock 2, 40 and 800 days ahead; needs root: DAYS="2 40"
	for days in $${DAYS:-2 40 800}; do scripts/future $$days || exit; done

##@ Simulations and fault injection (see CONTRIBUTING.md)
simulate: setup ## simulate a Raft cluster for each seed: SEEDS=5000 JOBS=2
	.venv/bin/python -m tests.simulator --seeds $${SEEDS:-5000} --jobs $${JOBS:-2}
chaos-sim: setup ## simulate complete agents with injected faults until the time is up: BUDGET=60m JOBS=2 FIRST=0 LENGTH=600 COUNT=200
	.venv/bin/python -m tests.chaos --budget $${BUDGET:-60m} --jobs $${JOBS:-2} --first-seed $${FIRST:-0} --length $${LENGTH:-600} $(if $(COUNT),--count $(COUNT))
days: setup ## run ten incidents on ten kinds of project, and compare the data with a build from scratch
	LONG=1 .venv/bin/pytest -q tests/days/test_*.py
days-search: setup ## search random scenarios for falsely green data, false alarms and useless advice: BUDGET=10m FIRST=0 COUNT=2000
	.venv/bin/python -m tests.days.search --budget $${BUDGET:-10m} --first-seed $${FIRST:-0} $(if $(COUNT),--count $(COUNT)) $(ARGS)
days-mutants: setup ## remove each known data tracking fix in turn, and check that the search notices: FIRST=0
	.venv/bin/python -m tests.days.search --bug all --first-seed $${FIRST:-0} $(ARGS)
watchers: setup ## simulate watchers under faults, and look for lost or doubled events and rows: FIRST=0 COUNT=500 ARGS="--bug all"
	.venv/bin/python -m tests.chaos.watchers --first-seed $${FIRST:-0} --count $${COUNT:-500} $(ARGS)
scripts-search: setup ## run random scripts in a checkout and through an agent, and compare the results: FIRST=0 COUNT=300 ARGS="--prime PROGRAM"
	.venv/bin/python -m tests.scripts --first-seed $${FIRST:-0} --count $${COUNT:-300} $(ARGS)
disk-search: setup ## let random teams fill a disk, and check each eviction: FIRST=0 COUNT=5000
	.venv/bin/python -m tests.store.budget --first-seed $${FIRST:-0} --count $${COUNT:-5000} $(ARGS)
warehouse: setup ## simulate weeks of a project that uses every feature: BUDGET=60m JOBS=2 FIRST=0
	.venv/bin/python -m tests.days.warehouse --budget $${BUDGET:-60m} --jobs $${JOBS:-2} --first-seed $${FIRST:-0}
warehouse-mutants: setup ## remove each known fix in turn, and check that the warehouse simulation notices: FIRST=1000
	.venv/bin/python -m tests.days.warehouse --bug all --first-seed $${FIRST:-1000}
mutants: setup ## inject bugs, and check that a test catches each: JOBS=2 SEEDS=200 SAMPLE=60, or ALL=1; REPORT=1 writes build/mutants.md
	scripts/mutants
scenarios: setup ## regenerate the transcripts in tests/consensus after an intended change
	.venv/bin/python -m tests.consensus.transcripts tests/consensus/scenarios/*.txt
chaos: setup ## run real agents under load with real faults, then check the whole history: SECONDS=3600 SEED=n AGENTS=3|5 LEASES=default|short
	.venv/bin/python -m tests.e2e.chaos --seconds $(or $(SECONDS),600) --agents $(or $(AGENTS),3) --leases $(or $(LEASES),default) $(if $(SEED),--seed $(SEED)) $(ARGS)
kill: setup ## kill agents with SIGKILL at random moments: KILLS=100
	KILLS=$${KILLS:-100} .venv/bin/pytest -q tests/e2e/test_kill.py
soak: setup ## run 200 schedules with backups and a mirror on three agents, killing the leader every 40 s: SOAK=1800 SCHEDULES=200 LATE=1 (times in seconds)
	SOAK=$${SOAK:-1800} .venv/bin/pytest -q -s --basetemp .venv/soak tests/e2e/test_schedules.py

##@ Integrations
airflow: ## install Airflow and run the example DAG in it; 2.x also checks a year of ticks: AIRFLOW=2.11.2
	scripts/airflow $(AIRFLOW)
airflow-examples: setup ## run Airflow's example DAGs on its own scheduler and on prime, and compare the states: ARGS="--version 2.11.2"
	.venv/bin/python -m tests.airflow_examples $(ARGS)
airflow-contexts: setup ## compare every field that tasks and callbacks see on Airflow and on prime: ARGS="--version 2.11.2"
	.venv/bin/python -m tests.airflow_contexts $(ARGS)
airflow-cutover: setup ## move from a running Airflow to prime, and compare the rows with an Airflow that keeps running: ARGS="--version 2.11.2"
	.venv/bin/python -m tests.airflow_cutover $(ARGS)
warehouses: setup ## test the `sql` task with the Snowflake, BigQuery, ClickHouse, Trino and Databricks drivers, on loopback
	.venv/bin/pytest tests/warehouses/drivers.py
dbt-preview: setup ## test the `dbt` task on dbt 2's preview, in a network namespace with only loopback; needs root and micromamba
	.venv/bin/python -m tests.plugins.dbt2 $(ARGS)
helm: setup ## install the Helm chart on real Kubernetes, upgrade and convert it, and restore it after losing all volumes; needs root
	.venv/bin/pytest -v tests/e2e/documents/test_helm.py
installer: setup ## run `prime install` on dedicated machines: refusals, interruptions, a conversion, a restore and a cluster; needs root
	.venv/bin/pytest -v tests/e2e/documents/test_installer.py
reboot: setup ## reboot a virtual machine while the systemd unit runs 20 tasks, then starve it of memory; needs root
	.venv/bin/pytest -v -p no:randomly tests/e2e/reboot.py
crontabs: setup ## compare imported crontabs with Debian's cron for a year in four time zones, then switch and lose a host in real time; needs root
	LONG=1 .venv/bin/pytest -v tests/e2e/documents/crontabs
macos: ## check the wheels, types, README, demo and a DAG for macOS; on Linux, the Mac is simulated
	scripts/macos
binary-check: binary ## test the standalone binary on Debian 12 without Python: glibc 2.28 symbols, CA certificates and tasks; needs root
	.venv/bin/pytest -v -s --timeout 1200 tests/e2e/bare_host.py

##@ Documentation
docs: setup ## build the documentation site for offline reading: site/index.html
	.venv/bin/sphinx-build --quiet --fail-on-warning --keep-going -c docs . site
pages: setup ## run all commands in the documentation on dedicated machines; needs root and takes 30 minutes
	.venv/bin/pytest -v tests/e2e/documents
pictures: setup ## retake the web UI screenshots for docs/console.md; needs root
	.venv/bin/python -m tests.e2e.console
recording: setup ## run the demo, and save its output as the README's animation
	.venv/bin/python -m tests.documents.recording

##@ Packaging and releases
lock:    ## regenerate requirements.lock after changing dependencies; UPGRADE=1 picks the newest versions
	[ -x .venv/bin/python ] || scripts/setup
	$(INSTALL) release
	.venv/bin/python scripts/lock
binary: setup ## build dist/prime, the standalone binary for hosts without Python; with micromamba, it targets glibc 2.28
	$(INSTALL) release
	.venv/bin/python scripts/binary
release: release-fields release-data ## record the fields, data and rules of the release at HEAD; `make dist` builds its artifacts
	scripts/freeze-rules HEAD
release-fields: setup ## record the release's job keys, and the fields of its commands and rows
	.venv/bin/python -m tests.releases
release-data: setup ## record the data that the release's agent stores, and the logs of the run table tests
	.venv/bin/python -m tests.releases.data
	.venv/bin/python -m tests.releases.killed_cluster HEAD
	.venv/bin/python -m pytest -q -p tests.releases.logs tests/runtable
dist: dist-version dist-wheel dist-binary dist-image dist-chart dist-site ## build the release artifacts in dist/vVERSION: REPOSITORY=OWNER/NAME
	scripts/dist sums
dist-version:
	scripts/dist version
dist-image:
	scripts/dist image
dist-chart:
	scripts/dist chart
dist-sums:
	scripts/dist sums
dist-wheel: setup
	scripts/dist wheel
dist-binary: setup
	$(INSTALL) release
	scripts/dist binary
dist-site: docs
	scripts/dist site
publish: ## upload the artifacts from `make dist` to GitHub, as the release workflow does
	scripts/dist publish

##@ Performance
bench: setup ## run a benchmark from the list below: NAME=runs ARGS=--help; without NAME, measure one agent briefly
	$(if $(filter runs consensus,$(NAME)),$(INSTALL) $(PEERS))
	.venv/bin/python -m tests.bench.$(or $(NAME),runs $(FIRST_FIGURES)) $(ARGS)
memory: setup ## run 60,000 mixed runs on one agent, check that its memory levels off, and list what holds it; takes 20 to 40 minutes
	.venv/bin/python -m tests.bench.memory $(ARGS)
gossip: setup ## measure gossip on a simulated network: ARGS="--sizes 3 30"
	.venv/bin/python -m tests.gossip $(ARGS)
