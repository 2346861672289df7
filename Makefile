# Each target is one command that can be typed without make.
MAKEFLAGS += --no-print-directory # else `make pages` finds other output of make than the pages show
INSTALL = .venv/bin/python scripts/install --editable --no-compile --extras
PEERS = bench,fast
FIRST_FIGURES = --runs 100 --alone 10 --rounds 1 --agents 1 --peers --ticks 0 --finished 0
# Only the command line names a benchmark. WSL has the host's name in this variable.
NAME =
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' Makefile)

##@ Everyday
help:    ## this list
	@awk -F ':[^#]*## ' '/^##@ / { printf "%s%s:\n", groups++ ? "\n" : "", substr($$0, 5) } \
	  /^[a-z-]+:.*## / { printf "  %-18s %s\n", $$1, $$2 }' Makefile
	@printf '\nBenchmarks, for make bench NAME=...:\n'
	@awk -F '"""' 'FNR == 1 { split(FILENAME, path, "/"); printf "  %-18s %s\n", path[3], $$2 }' tests/bench/*/__init__.py
demo:    ## the README's first command
	scripts/demo
check:   ## the static checks and most tests
	scripts/check
check-all: ## everything CI runs
	scripts/check all
format: setup ## format the code, and apply the fixes of ruff
	.venv/bin/ruff format . && .venv/bin/ruff check --fix . && scripts/prettier --write
reference: setup ## write again what is made of the code: docs/reference, parts of other pages, deploy/prime.toml
	.venv/bin/python -m tests.reference
setup: ## make .venv, with the tools for development
	scripts/setup dev

##@ Individual checks
style: setup ## check the formatting and the rules of ruff
	.venv/bin/ruff format --check . && .venv/bin/ruff check . && scripts/prettier --check
types: setup ## check the types
	.venv/bin/mypy
imports: setup ## check the direction of imports
	.venv/bin/lint-imports --no-logo
test: setup ## all tests, in one process
	.venv/bin/pytest
cover: setup ## how much of all code the tests run; coverage cannot measure the supervisor and the watchdog (-I -S)
	.venv/bin/coverage erase && .venv/bin/pytest --cov --cov-report= -m "not walk"
	.venv/bin/coverage report --omit='executors/supervisor.py,executors/watchdog*.py' --fail-under=95 --skip-covered --sort=cover
audit: ## known weaknesses in what is installed and in the code; asks PyPI
	scripts/audit

##@ Longer test runs
long: setup ## the tests of which CI runs a short form, with more seeds, examples and data
	.venv/bin/pytest -q tests/e2e/batch_elections.py
	LONG=1 .venv/bin/python -m tests.framework.lanes --lanes $${LANES:-4} --results .venv/long --timeout 1800 $$(grep -rl --include='test_*.py' -e tests.framework.effort -e tests.e2e.dags -e 'from hypothesis' tests)
search:  ## the tests without containers and real agents, under load, each time with another order and other examples: ROUNDS=10
	for round in $$(seq $${ROUNDS:-10}); do seed=$$(od -An -N3 -tu4 /dev/urandom | tr -d ' '); echo "SEED=$$seed"; \
	  LONG=1 SEED=$$seed LANES=5 MARKERS="not docker and not e2e and not slow" scripts/check || exit; done
stalls: setup ## the checks, while a test process or an agent is paused for two seconds about once a minute: SIZE=all EVERY=60
	.venv/bin/python -m tests.framework.stalls --every $${EVERY:-60} scripts/check $(SIZE)
future:  ## the tests, examples and pages with the clock 2, 40 and 800 days ahead; as root: DAYS="2 40"
	for days in $${DAYS:-2 40 800}; do scripts/future $$days || exit; done
earlier-tests: setup ## the previous release's tests of commands, files and HTTP against this source: ARGS="tests/cli -k repair"
	.venv/bin/python -m tests.releases.earlier_tests $(ARGS)

##@ Simulations and fault injection (see CONTRIBUTING.md)
simulate: setup ## a whole cluster from each seed: SEEDS=5000 JOBS=2
	.venv/bin/python -m tests.simulator --seeds $${SEEDS:-5000} --jobs $${JOBS:-2}
chaos-sim: setup ## whole agents from each seed, for a time: BUDGET=60m JOBS=2 FIRST=0 LENGTH=600 COUNT=200
	.venv/bin/python -m tests.chaos --budget $${BUDGET:-60m} --jobs $${JOBS:-2} --first-seed $${FIRST:-0} --length $${LENGTH:-600} $(if $(COUNT),--count $(COUNT))
days: setup ## ten shapes of projects with ten incidents, against a build from scratch
	LONG=1 .venv/bin/pytest -q tests/days/test_*.py
days-search: setup ## stories of days from seeds, for false greens, false alarms and useless advice: BUDGET=10m FIRST=0 COUNT=2000
	.venv/bin/python -m tests.days.search --budget $${BUDGET:-10m} --first-seed $${FIRST:-0} $(if $(COUNT),--count $(COUNT)) $(ARGS)
days-mutants: setup ## take out each known mend of the rules about days, and search seeds until it is found: FIRST=0
	.venv/bin/python -m tests.days.search --bug all --first-seed $${FIRST:-0} $(ARGS)
warehouse: setup ## weeks of a project that mixes all features, from each seed: BUDGET=60m JOBS=2 FIRST=0
	.venv/bin/python -m tests.days.warehouse --budget $${BUDGET:-60m} --jobs $${JOBS:-2} --first-seed $${FIRST:-0}
warehouse-mutants: setup ## take out the mend of each known fault, and search seeds until it is found: FIRST=1000
	.venv/bin/python -m tests.days.warehouse --bug all --first-seed $${FIRST:-1000}
mutants: setup ## bugs on purpose, each of which something must notice: JOBS=2 SEEDS=200 SAMPLE=60, or ALL=1; with REPORT=1 it writes build/mutants.md
	scripts/mutants
scenarios: setup ## write the transcripts of tests/consensus again, after a change that is meant
	.venv/bin/python -m tests.consensus.transcripts tests/consensus/scenarios/*.txt
chaos: setup ## real agents under load and real faults, then the whole history is checked: SECONDS=3600 SEED=n AGENTS=3|5 LEASES=default|short (docs/design/verification.md)
	.venv/bin/python -m tests.e2e.chaos --seconds $(or $(SECONDS),600) --agents $(or $(AGENTS),3) --leases $(or $(LEASES),default) $(if $(SEED),--seed $(SEED)) $(ARGS)
kill: setup ## SIGKILL agents at random moments, many times: KILLS=100
	KILLS=$${KILLS:-100} .venv/bin/pytest -q tests/e2e/test_kill.py
soak: setup ## 200 schedules on three agents whose leader is killed every 40 s, with backups and the mirror: SOAK=1800 seconds, SCHEDULES=200, LATE=1 second
	SOAK=$${SOAK:-1800} .venv/bin/pytest -q -s --basetemp .venv/soak tests/e2e/test_schedules.py

##@ Integrations
airflow: ## the example DAG in a real Airflow, which is installed beside .venv's own packages; 2.x also checks a year of ticks: AIRFLOW=2.11.2
	scripts/airflow $(AIRFLOW)
airflow-examples: setup ## Airflow's example DAGs with its own scheduler and on prime, and compare the states: ARGS="--version 2.11.2"
	.venv/bin/python -m tests.airflow_examples $(ARGS)
warehouses: setup ## the task sql with the drivers of Snowflake, BigQuery, ClickHouse, Trino and Databricks, on loopback
	.venv/bin/pytest tests/warehouses/drivers.py
helm: setup ## install the Helm chart on a real Kubernetes, upgrade it, and restore it after the loss of all volumes; as root
	.venv/bin/pytest -v tests/e2e/documents/test_helm.py
reboot: setup ## reboot a virtual machine with the systemd unit during 20 tasks, then run it short of memory; as root
	.venv/bin/pytest -v -p no:randomly tests/e2e/reboot.py
macos: ## check development on macOS: wheels, types, the README, the demo and a DAG; Linux simulates a Mac
	scripts/macos
binary-check: binary ## the same file on a bare Debian 12 without Python, as root: its symbols fit glibc 2.28, it finds the CAs, and tasks run
	.venv/bin/pytest -v -s --timeout 1200 tests/e2e/bare_host.py

##@ Documentation
docs: setup ## the site, to read without a network: site/index.html
	.venv/bin/sphinx-build --quiet --fail-on-warning --keep-going -c docs . site
pages: setup ## follow every page of the documentation to its end, on machines of their own; as root, 30 minutes
	.venv/bin/pytest -v tests/e2e/documents
pictures: setup ## take the pictures of the web console for docs/console.md; as root
	.venv/bin/python -m tests.e2e.console

##@ Packaging and releases
lock:    ## write requirements.lock again, after a change of dependencies; UPGRADE=1 takes the newest versions
	[ -x .venv/bin/python ] || scripts/setup
	$(INSTALL) release
	.venv/bin/python scripts/lock
binary: setup ## dist/prime: one file for hosts without Python; with micromamba, for glibc 2.28
	$(INSTALL) release
	.venv/bin/python scripts/binary
release: interface release-data ## on the commit of a release: record its names, data and rules; `make dist` builds it
	scripts/freeze-rules HEAD
interface: setup ## on the commit of a release: keep the names that it offers in tests/releases/interface.txt
	.venv/bin/python -m tests.releases
release-data: setup ## on the commit of a release: keep what an agent of it stores, and the logs of the run table's tests
	.venv/bin/python -m tests.releases.data
	.venv/bin/python -m pytest -q -p tests.releases.logs tests/runtable
dist: dist-version dist-wheel dist-binary dist-image dist-chart dist-site ## the files of a release in dist/vVERSION: REPOSITORY=OWNER/NAME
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
publish: ## upload the files of `make dist` to GitHub, as the workflow of a tag does
	scripts/dist publish

##@ Performance
bench: setup ## a benchmark from the list below: NAME=runs ARGS=--help; without NAME, first figures of one agent
	$(if $(filter runs consensus,$(NAME)),$(INSTALL) $(PEERS))
	.venv/bin/python -m tests.bench.$(or $(NAME),runs $(FIRST_FIGURES)) $(ARGS)
gossip: setup ## measure gossip on a simulated network: ARGS="--sizes 3 30"
	.venv/bin/python -m tests.gossip $(ARGS)
