# Jobs that the named checks accept and reject.
#
# job: its keys, or `run` alone for a shell script. files: the project's other files, which it deploys.
# unlisted: the project's files that it does not deploy.
# errors, warnings: the checks that reject it, and those that warn. "unnamed" is an error that `allow` cannot silence.

# not_expanded
braces in env: {job: {env: {A: "${HOME}/a"}}, errors: [not_expanded]}
another variable of the job: {job: {env: {REGION: eu, TARGET: /data/$REGION}}, errors: [not_expanded]}
a secret in env: {job: {secrets: [TOKEN], env: {AUTH: Bearer $TOKEN}}, errors: [not_expanded]}
a date of the run in env: {job: {env: {FILE_NAME: $SCHEDULE_DATE.csv}}, errors: [not_expanded]}
a command in env: {job: {env: {DAY: "$(date +%F)"}}, errors: [not_expanded]}
the home folder in env: {job: {env: {OUT: ~/exports}}, errors: [not_expanded]}
the home folder in arguments:
  job: {task: {name: python, config: {FILE: a.py, ARGS: --out ~/exports}}}
  files: {a.py: ""}
  errors: [not_expanded]
a password with a dollar sign: {job: {env: {A: pa$word, B: "$$HOME", C: '\$HOME', D: $5, E: "^a$", F: a~/b}}}
a variable of make: {job: {env: {FLAGS: $(CFLAGS)}}}
a variable of a template: {job: {env: {A: '{{ $HOME := "a" }}{{ $HOME }}'}}}
shell syntax in a script: {run: "echo $HOME $(date) ~/a"}
shell syntax in a query:
  job: {env: {day: "1"}, task: {name: sql, config: {QUERY: "select $day", DATABASE: ~/shop.duckdb}}}
braces in the config of a shipped plugin: {job: {task: {name: sql, config: {QUERY: select 1, TABLE: "${SET}.a"}}}, errors: [not_expanded]}
braces in the config of the project's plugin: {job: {task: {name: own, config: {TABLE: "${SET}.a"}}}, warnings: [not_expanded]}
a variable in a SQLite path: {job: {task: {name: sql, config: {QUERY: select 1, URL: "sqlite:///$WORKSPACE/a.db"}}}}
braces in a DuckDB path: {job: {task: {name: sql, config: {QUERY: select 1, URL: "duckdb:///${HOME}/$PRIME_JOB.db"}}}}
a default in a database path:
  job: {task: {name: sql, config: {QUERY: select 1, URL: "duckdb:///${DATA:-/data}/a.db"}}}
  errors: [not_expanded]
a variable in the options of a database:
  job: {task: {name: sql, config: {QUERY: select 1, URL: "duckdb:////a.db?temp_directory=$TMPDIR"}}}
  errors: [not_expanded]
a variable in the URL of a server:
  job: {task: {name: sql, config: {QUERY: select 1, URL: "postgresql://$USER@db/shop"}}}
  errors: [not_expanded]
braces in the URL of a package:
  job: {task: {name: sql, config: {QUERY: select 1, PACKAGES: "driver@https://${TOKEN}@example.com/driver.zip"}}}
braces in the version of a package:
  job: {task: {name: sql, config: {QUERY: select 1, PACKAGES: "driver==${VERSION}"}}}
  errors: [not_expanded]

# unquoted, ignored_setting, silent_alert, dropped_events, lost_ticks, shared_items
an unquoted event:
  job: {trigger: {files: /in/*.csv}}
  run: wc -l {{ .params.event.path }}
  errors: [unquoted]
an unquoted param in a query:
  job: {params: {who: {default: a}}, task: {name: sql, config: {QUERY: "select '{{ .params.who }}'"}}}
  errors: [unquoted]
a tab in env: {job: {env: {SEPARATOR: "\t"}}}
a trailing space in env: {job: {env: {PREFIX: "Re: "}}}
whitespace as layout in env: {job: {env: {A: "a b", B: "a\nb\n", C: " {{ .DSTART }} "}}}
a config name in lower case:
  job: {task: {name: sql, config: {QUERY: select 1, table: a}}}
  errors: [ignored_setting]
a reserved config name: {job: {task: {name: shell, config: {SCRIPT: "true", JOB_DIR: a}}}, errors: [ignored_setting]}
a check that never runs:
  job: {task: {name: sql}}
  assets: {query.sql: select 1, check_rows.sql: select 1}
  errors: [ignored_setting]
a check in files that never runs:
  job: {task: {name: sql, config: {FILE: sql/query.sql}}}
  files: {sql/query.sql: select 1, sql/checks/rows.sql: select 1}
  errors: [ignored_setting]
a reserved config name of the project's plugin: {job: {task: {name: own, config: {JOB_DIR: a}}}, warnings: [ignored_setting]}
a misnamed asset of the project's plugin: {job: {task: {name: own}}, assets: {Query.sql: select 2}, warnings: [ignored_setting]}
an unknown event: {job: {behavior: {notify: [{"on": faliure, channels: ["mail://a@example.com"]}]}}, errors: [silent_alert]}
an alert without channels: {job: {behavior: {notify: [{"on": failure}]}}, warnings: [silent_alert]}
an alert for a team: {job: {task: {name: own, alert: {team: sales, sla_miss: [{duration_threshold: 1h}]}}}, warnings: [silent_alert]}
an alert for nobody: {job: {task: {name: own, alert: {sla_miss: [{duration_threshold: 1h}]}}}, errors: [silent_alert]}
problem alerts on demand:
  job: {behavior: {notify: [{"on": problem, channels: ["mail://a@example.com"]}]}}
a webhook that skips events: {job: {trigger: {webhook: {secret: HOOK}}, behavior: {overlap: skip}}, errors: [dropped_events]}
only the latest incremental tick:
  job:
    schedule: {start_date: "2026-01-01", interval: "@daily"}
    behavior: {needs_ticks: latest}
    task: {name: shell, config: {SCRIPT: "true"}, window: {preset: incremental}}
  errors: [lost_ticks]
concurrent items in a workdir:
  job: {workdir: shared, task: {name: shell, config: {SCRIPT: "true"}, for_each: {values: [a, b]}}}
  errors: [shared_items]

# empty_window, lost_braces
both ends of no window:
  job: {cron: "@daily"}
  run: load "$DSTART" "$DEND"
  errors: [empty_window]
a quantifier of another language:
  run: grep -E '[0-9]{{8}}' /etc/hosts
  errors: [lost_braces]

# comparison
an optional param in parentheses against an empty string:
  job: {params: {who: {required: false, pattern: '\w+'}}}
  run: 'echo {{ if eq (.params).who "" }}all{{ end }}'
  errors: [comparison]
an optional param against an empty string:
  job: {params: &optional {who: {required: false, pattern: '\w+'}}}
  when: '{{ ne .params.who "" }}'
  errors: [comparison]
an empty string against an optional param:
  job: {params: *optional}
  run: '{{ if eq "" (index .params "who") }}true{{ end }}'
  errors: [comparison]
an optional param against nil too: {job: {params: *optional}, when: '{{ and (ne .params.who nil) (ne .params.who "") }}'}
an optional param inside its own test:
  job: {params: *optional}
  run: 'echo {{ with index .params "who" }}{{ if ne . "" }}a{{ end }}{{ end }}'
a default against an empty string: {job: {params: {who: {default: ""}}}, when: '{{ ne .params.who "" }}'}
a misspelled choice:
  job: {params: &mode {mode: {choices: [full, delta], default: full}}}
  when: '{{ eq .params.mode "delta" "Full" }}'
  errors: [comparison]
a piped choice in an asset:
  job: {params: *mode}
  assets: {note.txt: '{{ if .params.mode | eq "all" }}a{{ end }}'}
  errors: [comparison]
a number outside its choices:
  job: {params: {size: {type: integer, choices: [1, 2], default: 1}}}
  when: "{{ eq .params.size 3 }}"
  errors: [comparison]
a valid choice: {job: {params: *mode}, when: '{{ or (eq .params.mode "full") (lt .params.mode "a") }}'}
an element of a list against a choice:
  job: {params: &regions {regions: {multiple: true, choices: [eu, us]}}}
  run: 'echo {{ range .params.regions }}{{ if eq . "eu" }}a{{ end }}{{ end }}'
two times:
  job: {params: &times {since: {type: datetime}, until: {type: datetime}}}
  when: "{{ lt .params.since .params.until }}"
a time and a constant time:
  job: {params: *times}
  when: '{{ ge .params.since "2026-03-01T00:00:00Z" }}'
a time and a day: {job: {params: *times}, when: '{{ ge .params.since "2026-03-01" }}'}
two instants:
  job: {params: *times}
  when: '{{ lt (toDate "2006-01-02T15:04:05Z07:00" .params.since).Unix (toDate "2006-01-02T15:04:05Z07:00" .params.until).Unix }}'

# lists, maps and omitted params in templates
a list in env: {job: {params: *regions, env: {A: "{{ .params.regions }}"}}, errors: [unnamed]}
a list in a script: {job: {params: *regions}, run: 'echo {{ printf "%s" $.params.regions }}', errors: [unnamed]}
a list in an included query:
  job: {params: *regions, task: {name: sql}}
  assets: {query.sql: '{{ template "filter.tpl" .params }}', filter.tpl: "select {{ $all := .regions }}{{ $all }}"}
  errors: [unnamed]
a JSON object:
  job: {params: {who: {pattern: a}, options: {type: json, default: {a: 1}}}, env: {A: "{{ .params.who }}{{ .params.options }}"}}
  errors: [unnamed]
the whole event of a file:
  job: {trigger: {files: /in/*.csv}, env: {EVENT: "{{ .params.event }}"}}
  errors: [unnamed]
a list that is joined, quoted or iterated:
  job: {params: *regions, env: {A: '{{ join " " .params.regions }}', B: "{{ .params.regions | toJson }}"}}
  run: |
    echo {{ shellQuote .params.regions }} {{ len .params.regions }} {{ index .params.regions 0 }}
    echo {{ range $region := .params.regions }}{{ $region }}{{ . }}{{ else }}none{{ end }} {{ (.params).regions | len }}
a list as items:
  job: {params: *regions, task: {name: shell, config: {SCRIPT: "echo {{ .item }}"}, for_each: {values: "{{ .params.regions }}"}}}
an optional param in a script:
  job: {params: &mixed {day: {type: date}, who: {required: false, pattern: '\w+'}, limit: {type: integer, required: false}}}
  run: 'export {{ .params.day }} {{ index .params "who" }}'
  errors: [unnamed]
an optional number through print in env:
  job: {params: *mixed, env: {A: '{{ .params.day }}{{ print (index .params "limit") }}'}}
  errors: [unnamed]
an optional param in a filter:
  job: {params: *mixed, task: {name: sql, config: {QUERY: 'select {{ sqlQuote .params.day }} where who = {{ sqlQuote (index .params "who") }}'}}}
  errors: [unnamed]
an optional param as NULL:
  job: {params: *mixed, task: {name: sql, config: {QUERY: 'select {{ sqlQuote .params.day }}, {{ sqlQuote (index .params "who") }}'}}}
  errors: [unnamed]
an optional param in env: {job: {params: *mixed, env: {WHO: '{{ index .params "who" }}'}}}
an optional param with a fallback:
  job: {params: *mixed}
  run: |
    echo {{ or (index .params "who") "all" }} {{ with index .params "who" }}--who {{ . }}{{ end }}
    echo {{ if ne (index .params "limit") nil }}{{ index .params "limit" }}{{ end }}
    echo {{ $who := index .params "who" }}{{ if not $who }}{{ $who = "all" }}{{ end }}{{ $who }}
an optional param behind a condition: {job: {params: *optional}, when: "{{ ne .params.who nil }}", run: "echo {{ .params.who }}"}

# ignored_event
a script that loads the whole folder: {job: {trigger: &inbox {files: /in/*.csv}}, errors: [ignored_event]}
the event only in the run's name: {job: {trigger: *inbox, run_name: "{{ .params.event.path }}"}, errors: [ignored_event]}
one run at a time: {job: {trigger: *inbox, behavior: {max_active_runs: 1}}}
overlap on purpose: {job: {trigger: *inbox, behavior: {overlap: allow}}}
ordered files: {job: {trigger: {files: {pattern: /in/*.csv, ordered: true}}}}
the event in a script: {job: {trigger: *inbox}, run: "wc -l {{ shellQuote .params.event.path }}"}
the event through index: {job: {trigger: *inbox, env: {FILE_PATH: '{{ index .params "event" "path" }}'}}}
all params as JSON: {job: {trigger: *inbox, env: {PARAMS: "{{ toJson .params }}"}}}

# removed_variable
a path with the project: {run: "rm -r /data/$PROJECT/", errors: [removed_variable]}
a required variable: {run: 'echo "${NAMESPACE:?}"', errors: [removed_variable]}
a variable that is compared: {run: '[ "$PROJECT" = shop ]', errors: [removed_variable]}
a variable in a here-document: {run: "cat <<END\nit's $JOB_NAME\nEND", errors: [removed_variable]}
both dates without a window: {run: "load $START_DATE $END_DATE", errors: [removed_variable]}
both dates with a window:
  job: {task: {name: shell, config: {SCRIPT: "load ${START_DATE:-2020-01-01} $END_DATE"}, window: {size: 1d}}}
a script that a script runs:
  run: cd bin && ./all.sh
  files: {bin/all.sh: '. venv/bin/activate; . "$(dirname "$0")/lib.sh"', bin/lib.sh: "echo ${PROJECT}", old/lib.sh: PROJECT=a}
  errors: [removed_variable]
a script that two steps run:
  job: {steps: {one: &reader {task: shell, config: {SCRIPT: echo $PROJECT}}, two: *reader}}
  errors: [removed_variable]
a script asset: {job: {task: {name: shell}}, assets: {run.sh: "\ufeffecho $PROJECT\r\n"}, errors: [removed_variable]}
a script that is not run: {job: {workdir: shared}, run: "bin/a.sh  # not bin/b.sh", files: {bin/a.sh: "true", bin/b.sh: echo $PROJECT}}
a function of a library:
  job: {workdir: shared}
  run: ". bin/lib.sh; clean"
  files: {bin/lib.sh: &library "function clean {\n  rm -r /data/$PROJECT/\n}\nlog() {\n  echo $1\n}\n"}
  errors: [removed_variable]
another function of that library: {job: {workdir: shared}, run: ". bin/lib.sh; log a", files: {bin/lib.sh: *library}}
a script with the same name elsewhere: {run: /opt/tools/load.sh, files: {bin/load.sh: echo $PROJECT}}
text that is not expanded: {run: "echo '$PROJECT' \\$PROJECT \"\\$PROJECT\" $PROJECT_ID $MY_PROJECT # $PROJECT\ncat <<'END'\n$PROJECT\nEND"}
variables that the script sets:
  run: |
    PROJECT=$1; [ -z "$PROJECT" ] && exit 2
    for NAMESPACE in a b; do echo $NAMESPACE; done
    read -r START_DATE END_DATE < dates; echo $START_DATE $END_DATE
a variable in the config: {job: {task: {name: shell, config: {SCRIPT: "echo $PROJECT ${PROJECT:-a}", PROJECT: shop}}}}
a variable from a deployed file: {job: {workdir: shared}, run: ". etc/settings; echo $PROJECT", files: {etc/settings: export PROJECT=a}}
a variable from a file on the host: {run: ". /etc/default/shop; echo $PROJECT"}
a variable from a command: {run: 'eval "$(settings)"; echo $PROJECT'}
a variable from the first file that exists: {run: "if test -r a; then true; else . /etc/shop; fi; echo $PROJECT"}
a variable from each file in a folder: {run: 'for file in /etc/shop/*; do . "$file"; done; echo $PROJECT'}
a variable from a wrapper:
  job: {workdir: shared}
  run: uv run --env-file /etc/shop.env a.py
  files: {a.py: &needs_project "import os; print(os.environ['PROJECT'])"}
a variable from env: {job: {workdir: shared}, run: env $(cat /etc/shop.env) python a.py, files: {a.py: *needs_project}}
a variable from a file that Python loads:
  job: {task: {name: python, config: {FILE: a.py}}}
  files: {a.py: "load_dotenv('/etc/shop.env')\nprint(os.environ['PROJECT'])"}
a variable from a file that is never uploaded:
  job: {task: {name: python, config: {FILE: a.py}}}
  files: {a.py: "load_dotenv(override=True)\nos.environ['TZ'] = 'UTC'\nprint(os.environ['PROJECT'])"}
  errors: [removed_variable]
variables from a mapping:
  job: {task: {name: python, config: {FILE: a.py}}}
  files: {a.py: "os.environ.update(settings())\nprint(os.environ['PROJECT'])"}
variables from a loop:
  job: {task: {name: python, config: {FILE: a.py}}}
  files: {a.py: "for name, value in settings(): os.environ.setdefault(name, value)\nprint(os.environ['PROJECT'])"}
a missing variable that Python catches:
  job: {task: {name: python, config: {FILE: a.py}}}
  files: {a.py: "try: name = os.environ['PROJECT']\nexcept (KeyError, OSError): name = 'shop'"}
another error that Python catches:
  job: {task: {name: python, config: {FILE: a.py}}}
  files: {a.py: "try: open(os.environ['PROJECT'])\nexcept OSError: pass"}
  errors: [removed_variable]
a variable of another language:
  job: {workdir: shared}
  run: perl bin/a.pl; docker build -f bin/Dockerfile .
  files: {bin/a.pl: "print $PROJECT", bin/Dockerfile: "RUN echo $PROJECT"}
a variable in a query: {job: {task: {name: sql, config: {QUERY: "select '$PROJECT'"}}}}
a default in a shell: {run: "PROJECT=${PROJECT:-shop}; echo $PROJECT"}
a test in a shell: {run: 'if [ -z "$START_DATE" ]; then START_DATE=2020-01-01; fi'}
a comparison with an empty string: {run: '[ "$END_DATE" == "" ] && END_DATE=today'}
a default in a Makefile: {job: {workdir: shared}, run: make, files: {Makefile: "NAMESPACE ?= prod\nall:\n\techo $(NAMESPACE)"}}
a default in JavaScript: {job: {workdir: shared}, run: node a.js, files: {a.js: "process.env.PROJECT ?? 'a'"}}
a default in Python:
  job: &python {task: {name: python, config: {FILE: a.py}}}
  files: {a.py: 'import os; print(os.getenv("START_DATE", "2020-01-01"))'}
an optional variable in Python:
  job: *python
  files: {a.py: "import os\nstart = os.environ.get('START_DATE')\nquery = f'since {start}' if start else ''"}
a tested variable in Python:
  job: *python
  files: {a.py: "import os\nif 'PROJECT' in os.environ: print(os.environ['PROJECT'])"}
an option of a command in Python:
  job: *python
  files: {a.py: "@app.command()\ndef main(project=Option('a', envvar='PROJECT')): ...\napp()"}
a required variable in a module:
  job: {task: {name: python, config: {FILE: -m etl}}}
  files:
    etl/__main__.py: "from . import paths\nfrom .paths import Store as Target\nTarget()"
    etl/paths.py: "import os\nclass Store:\n    root = os.environ['PROJECT']"
  errors: [removed_variable]
a formatted variable in Python:
  job: {workdir: shared}
  run: bin/clean
  files: {bin/clean: "#!/usr/bin/env python3\nimport os\nname = os.getenv('PROJECT')\nprint(f'/data/{name}', '/' + os.getenv('JOB_NAME'))"}
  errors: [removed_variable]
a function that is never called:
  job: *python
  files: {a.py: "import os\ndef other(): return os.environ['PROJECT']\nprint('PROJECT', row['PROJECT'])"}
a variable that Python passes on:
  job: *python
  files: {a.py: "run(['sh', 'b.sh'], env=dict(PROJECT='a', **{'NAMESPACE': 'b'}))", b.sh: echo $PROJECT $NAMESPACE}

# ignored_failure
a failure in the middle: {run: "curl -fo a.csv https://example.com\nwc -l a.csv"}
a failure in a container:
  job: {task: {name: container, config: {IMAGE: python, COMMAND: "python load.py \\\n  --full 2>&1\necho done"}}}
a chain in a container:
  job: {task: {name: container, config: {IMAGE: python, COMMAND: "python a.py && python b.py\necho done"}}}
  errors: [ignored_failure]
a script that stops: {run: "set -eu\npsql -f a.sql\necho done"}
a script that reads the exit code: {run: "psql -f a.sql\nstatus=$?\nexit $status"}
a script that chains its commands:
  run: "psql -f a.sql &&\npsql -f b.sql\ncurl example.com || true\necho done"
  errors: [ignored_failure]
a chain in the middle: {run: "cd /srv && python a.py && python b.py\necho done", errors: [ignored_failure]}
a chain that unpacks: {run: "tar -xf a.tar && python a.py\necho done", errors: [ignored_failure]}
a chain that pulls: {run: "git -C \"$REPO\" pull && python a.py\necho done", errors: [ignored_failure]}
a chain that pushes only if it commits: {run: "git -C /srv commit -m pull && git -C /srv push\necho done"}
a chain at the end: {run: "echo starting\npython a.py && python b.py"}
a chain that ends with the work: {run: "cd /srv && python a.py\necho done"}
a chain that handles its failure: {run: "python a.py && python b.py || exit 1\necho done"}
a chain as a condition: {run: "curl -f example.com && exit 0\nif true && curl example.com && true\nthen echo up\nfi\necho down"}
a chain whose exit code is read: {run: "python a.py && python b.py\nexit $?"}
a script with its own interpreter: {run: "#!/bin/bash\npsql -f a.sql\necho done"}
work only in the last command: {run: "echo starting\nmkdir -p out\npsql -c 'select 1;\npsql'\n# done"}
a chain with a redirection: {run: "psql -f a.sql > a.csv && gzip a.csv 2>&1\necho done", errors: [ignored_failure]}
a chain before a bare exit: {run: "python a.py && python b.py\nexit"}
a chain at the end of a template's branch: {run: "{{ if true }}\npython a.py && python b.py\n{{ else }}\ntrue\n{{ end }}"}
a chain before a condition: {run: "python a.py && python b.py\nif true; then echo a; fi", errors: [ignored_failure]}
a chain in a script that goes on after failures: {run: "set +e\npython a.py && python b.py\necho done"}
a chain in a script with a syntax error: {run: "python a.py && python b.py\necho done\nfi )"}
a chain in a here-document: {run: "ssh db <<END\npython a.py && python b.py\necho done\nEND\necho done"}
an exported substitution: {run: "export DAY=$(./day.sh)\n./load.sh", errors: [ignored_failure]}
an exported substitution in backticks: {run: "export DAY=`./day.sh`", errors: [ignored_failure]}
an exported date and folder: {run: "export STAMP=$(date +%s) HERE=\"$(cd \"$(dirname \"$0\")\" && pwd)\""}
exported facts about the host: {run: "export HOST=$(hostname) JOBS=$(nproc)"}
an exported substitution with a fallback: {run: "export DAY=$(./day.sh || echo today)"}
a substitution that is exported later: {run: "DAY=$(./day.sh)\nexport DAY"}
a loop over a program's output: {run: "while read -r a; do echo $a; done < <(./list.sh)", errors: [ignored_failure]}
a loop over sorted words: {run: "while read -r a; do echo $a; done < <(printf '%s\\n' b a | sort)"}
a loop over matching lines: {run: "while read -r a; do echo $a; done < <(grep a log)"}
a loop that waits for its input: {run: "while read -r a; do echo $a; done < <(./list.sh)\nwait $!"}
a comparison of two outputs: {run: "diff <(./a.sh; ./b.sh) <(./c.sh)"}
several commands in an argument: {run: "echo \"$(grep -c a log; grep -c b log)\"", errors: [ignored_failure]}
a function with several commands in an argument:
  run: "summary() {\n  grep -c a log\n  grep -c b log\n}\nreport() { summary; }\necho \"$(report)\""
  errors: [ignored_failure]
a loop in an argument: {run: "echo \"$(for a in b c; do grep -c $a log; done)\"", errors: [ignored_failure]}
several commands in an assignment: {run: "counts=$(grep -c a log; grep -c b log)\necho \"$counts\""}
a pipeline and a cd in an argument: {run: "echo \"$(cd /srv; ls | wc -l)\" \"$(grep -c a log || true; echo b)\""}
several commands in a condition: {run: "if [ \"$(./a.sh; ./b.sh)\" ]; then echo a; fi\nwhile ! [ \"$(./a.sh; :)\" ]; do :; done"}
a negation that nothing reads: {run: "! grep -q ERROR log\n./publish.sh", errors: [ignored_failure]}
a negation at the end of a branch: {run: "if true; then ! grep -q a log; fi\n./publish.sh", errors: [ignored_failure]}
a negation at the end of a loop: {run: "for a in b; do ! grep -q a log; done > log\necho", errors: [ignored_failure]}
a negation at the end of a case: {run: "case $A in a) ! grep -q a log ;; esac\necho", errors: [ignored_failure]}
a negation at the end: {run: "echo checking\n! grep -q ERROR log"}
a negation that ends a function: {run: "is_clean() { ! grep -q ERROR log; }\nis_clean\necho done"}
a negation as a condition: {run: "if ! grep -q a log; then echo a; fi\n! grep -q b log || exit 1\necho done"}
a bare wait: {run: "./a.sh &\n./b.sh &\nwait", errors: [ignored_failure]}
a sleep that a signal can end: {run: "sleep 600 & wait"}
a wait for each job: {run: "./a.sh & pid=$!\nwait \"$pid\"\nwait"}
a wait for a killed helper: {run: "./proxy.sh &\n./load.sh\nkill $!\nwait"}

# changed_value, secret_in_args
a default that would be split:
  job: {params: {customer: {default: Acme Corp}}}
  run: ./export.sh {{ .params.customer }}
  errors: [changed_value]
a choice that would be split:
  job:
    params: {school: {choices: [Bridge, North Academy]}}
    task: {name: python, config: {ARGS: "--schools {{ .params.school }}"}}
  assets: {main.py: ""}
  errors: [changed_value]
a choice of a list that would be split:
  job: {params: {schools: {choices: [Bridge, North Academy], multiple: true}}}
  run: ./sync.sh {{ join "," .params.schools }}
  errors: [changed_value]
a choice in quotes:
  job: {params: {school: {choices: [Bridge, North Academy]}}}
  run: ./sync.sh "{{ .params.school }}"
a choice that is only compared:
  job: {params: {school: {choices: [Bridge, North Academy]}}}
  run: ./sync.sh {{ if eq .params.school "North Academy" }}--all --north{{ end }}
an item that would be split: {job: {for_each: [a b]}, run: "echo {{ .item }}", errors: [changed_value]}
values that only a run has: {job: {params: {customer: {}}}, run: "./export.sh {{ .params.customer }} {{ .secret.TOKEN }}"}
a secret as an argument:
  job: {task: {name: python, config: {ARGS: "--token {{ shellQuote .secret.TOKEN }}"}}}
  assets: {main.py: ""}
  errors: [secret_in_args]
an argument that depends on a secret:
  job: {task: {name: python, config: {ARGS: "{{ if .secret.TOKEN }}--log-in{{ end }}"}}}
  assets: {main.py: ""}

# a dollar sign before an action
a dollar sign in a script: {run: "echo ${{ .DSTART }}", errors: [unnamed]}
a dollar sign in a script asset: {job: {task: {name: shell}}, assets: {script.sh: "echo ${{ .DSTART }}"}, errors: [unnamed]}
a dollar sign in an item: {job: {for_each: "${{ .DSTART }}"}, errors: [unnamed]}
deliberate dollar signs: {run: "echo \\${{ .DSTART }} '$${{ .DSTART }}$$' '{{ \"$\" }}{{ .DSTART }} {{ \"${{\" }}'"}
an amount in a report: {assets: {report.txt: "Total: ${{ .DSTART }}"}}
a dollar sign for a project's own plugin: {job: {task: {name: own, config: {TABLE: "orders${{ .DSTART }}"}}}}

# unordered_steps
steps that share a folder without an order:
  job:
    workdir: shared
    steps: &unordered {fetch: &step {task: shell, config: {SCRIPT: "true"}}, load: *step}
  errors: [unordered_steps]
a last step that lacks its order:
  job: {workdir: shared, steps: {login: *step, fetch: &second {task: shell, after: [login], config: {SCRIPT: "true"}}, load: *step}}
  errors: [unordered_steps]
steps that may run concurrently:
  job: {workdir: shared, steps: {fetch: *step, load: &free {task: shell, after: [], config: {SCRIPT: "true"}}}}
a third step that does not say so:
  job: {workdir: shared, steps: {fetch: *step, load: *free, send: *step}}
  errors: [unordered_steps]
a first step that is written last: {job: {workdir: shared, steps: {fetch: *second, login: *step}}}
concurrent steps in their own folders: {job: {steps: *unordered}}
concurrent steps that share a folder with a hook:
  job: {workdir: shared, steps: *unordered, hooks: [{name: shell, hooktype: post, config: {SCRIPT: "true"}}]}
concurrent steps before a last one:
  job:
    workdir: shared
    steps: {fetch: *step, load: *step, send: {task: shell, after: [fetch, load], config: {SCRIPT: "true"}}}

# unsent_file and unsent_dotenv
data that is left out: {run: "cat data/*.csv", files: {a.txt: ""}, unlisted: {data/a.csv: ""}, errors: [unsent_file]}
a variable of a dotenv file:
  {run: '. ./.env; load "$ZONE"', files: {a.txt: ""}, unlisted: {.env: ZONE=eu}, errors: [unsent_dotenv]}

# new_files
a record in a shared folder: {run: "grep -q 7 seen.txt || echo 7 >> seen.txt", job: {workdir: shared}, errors: [new_files]}

# wrong_folder
relative outputs: {run: "echo '{}' > out/outputs.json", errors: [wrong_folder]}
relative outputs in a new folder: {run: 'mkdir -p out; report --json=./out/outputs.json', errors: [wrong_folder]}
relative outputs in a hook:
  job: {hooks: [{name: shell, instance: last, hooktype: post, config: {SCRIPT: 'cp a.json "out/outputs.json"'}}]}
  errors: [wrong_folder]
outputs by their full path: {run: "echo '{}' > \"$JOB_DIR/out/outputs.json\""}
outputs that are copied afterwards: {run: 'build out/outputs.json; cp out/outputs.json "$JOB_DIR/out/"'}
outputs after changing the folder: {run: "cd .. && echo '{}' > out/outputs.json"}
outputs in the job's own folder: {run: "report > out/outputs.json", files: {out/template.json: "{}"}}
outputs in a workdir: {job: {workdir: shared}, run: "report > out/outputs.json"}
outputs of a container: {job: {task: {name: container, config: {IMAGE: a, COMMAND: "report > out/outputs.json"}}}}
a file below in: {run: 'psql -f in/sql/a.sql', files: &queries {sql/a.sql: select 1}, errors: [wrong_folder]}
a script below in: {run: 'if DAY=1 ./in/a.sh; then true; fi', files: {a.sh: "true"}, errors: [wrong_folder]}
an asset below in: {run: 'echo "rows: $(wc -l < in/a.csv)"', assets: {a.csv: ""}, errors: [wrong_folder]}
a pattern below in: {run: 'for file in in/*.csv; do wc "$file"; done', assets: {a.csv: ""}, errors: [wrong_folder]}
the state below in: {job: {state: {id: 0}}, run: "jq .id 'in/.state.json'", errors: [wrong_folder]}
the variables below in: {run: ". in/.env", errors: [wrong_folder]}
the secrets by their full path: {run: 'cd /tmp; source "${JOB_DIR}/in/.secret"', errors: [wrong_folder]}
variables that are read only if they exist: {run: 'if [ -f "$JOB_DIR/in/.env" ]; then . "$JOB_DIR/in/.env"; fi'}
variables that the script writes: {run: 'printenv > $JOB_DIR/in/.env; load $JOB_DIR/in/.env'}
variables that the script deletes: {run: 'rm -f "$JOB_DIR/in/.env" "$JOB_DIR/in/.secret"; tar cf /tmp/a.tar .'}
variables that tee writes: {run: 'printenv | tee "$JOB_DIR/in/.env"'}
variables that are written by another path: {run: 'echo A=1 > .env; . "$JOB_DIR/in/.env"'}
any file below an unpacked in: {run: 'unzip -o batch.zip; wc -l in/*', assets: {batch.zip: ""}}
variables in a workdir: {job: {workdir: shared}, run: '. "$JOB_DIR/in/.env"'}
a file by its own path: {run: 'psql -f sql/a.sql -f "$JOB_DIR/in/sql/a.sql"', files: *queries}
a file in the job's own in: {run: cat in/a.csv, files: {in/a.csv: "", a.csv: ""}}
a file in a folder that the script makes: {run: "mkdir -p in/sql; fetch in/sql/a.sql", files: *queries}
a file in a folder that a command fills: {run: "unzip /tmp/a.zip -d in; cat in/sql/a.sql", files: *queries}
a file after changing the folder: {run: 'cd "$JOB_DIR"; psql -f in/sql/a.sql', files: *queries}
a file that the job lacks: {run: "cat in/other.csv", files: *queries}
a file on another host: {run: "ssh db cat in/sql/a.sql; upload s3://bucket/in/sql/a.sql", files: *queries}
a file and its destination: {run: "upload sql/a.sql in/sql/a.sql", files: *queries}
paths that are only mentioned:
  run: "echo see in/sql/a.sql  # in/.env\nnotify 'wrote out/outputs.json'\ncat <<END\nin/sql/a.sql\nEND"
  files: *queries

# missing_repository
Git in a shell: {run: 'echo "built $(git rev-parse HEAD)"', warnings: [missing_repository]}
Git in Python:
  job: *python
  files: {a.py: "subprocess.run(['git', 'describe'])"}
  warnings: [missing_repository]
Git in another folder from Python: {job: *python, files: {a.py: "subprocess.run(['git', 'describe'], cwd=checkout)"}}
Git with a checkout on the host: {run: "git -C /srv/shop log -1; echo run git pull first"}
Git that only compares two files: {run: git diff --quiet --no-index old.csv new.csv}
Git after changing to a checkout: {run: cd /srv/shop && git pull}
Git in a folder that another job may keep: {run: cd hist; git status}
Git in one of the job's folders: {run: cd sql; git status, files: *queries, warnings: [missing_repository]}
Git after a clone:
  job:
    workdir: shared
    steps:
      clone: {task: shell, config: {SCRIPT: "git clone https://example.com/shop.git shop"}}
      show: {task: shell, after: [clone], config: {SCRIPT: cd shop && git log -1}}

# unseen_artifacts
a hook that only collects:
  job: {hooks: [{name: shell, instance: keep, hooktype: fail, config: {SCRIPT: "true"}, artifacts: ["logs/**"]}]}
  warnings: [unseen_artifacts]
a step that names the files of another:
  job:
    workdir: shared
    steps:
      test: {task: shell, config: {SCRIPT: pytest --junitxml report.xml}}
      tell: {task: shell, after: [test], config: {SCRIPT: notify}, artifacts: [report.xml]}
  warnings: [unseen_artifacts]
a hook that writes its own files:
  job:
    hooks:
      - {name: shell, instance: keep, hooktype: fail, config: {SCRIPT: dmesg > host.log}, artifacts: ["*.log"]}
      - {name: shell, instance: first, hooktype: pre, config: {SCRIPT: "true"}, artifacts: ["*.log"]}

# dlt_folder, dlt_cursor
dlt in its default folder:
  job: {task: {name: python}}
  assets: {main.py: "import dlt\ndlt.pipeline('shop').run([])"}
  errors: [dlt_folder]
dlt in its default folder, one run at a time:
  job: {task: {name: python}, behavior: {max_active_runs: 1}}
  assets: {main.py: "import dlt\ndlt.pipeline('shop').run([])"}
dlt with a cursor that nothing keeps:
  job: {task: {name: python}}
  assets:
    main.py: |
      import dlt
      pipeline = dlt.pipeline("shop", pipelines_dir=".tmp/dlt", destination=dlt.destination(print))
      pipeline.run([], incremental=dlt.sources.incremental("id"))
  errors: [dlt_cursor]

# batch_window
a batch whose script reads only the start of a window that env has:
  job:
    schedule: {interval: 0 2 * * *, start_date: "2026-03-01"}
    behavior: {batch_size: 7}
    env: {FIRST: "{{ .DSTART }}", LAST: "{{ .DEND }}"}
    task: {name: shell, config: {SCRIPT: 'echo "$FIRST"'}, window: {size: 1d}}
  errors: [batch_window]
