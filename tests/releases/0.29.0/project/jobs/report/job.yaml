name: report
trigger: {success: [export, inbox]}
task: {name: shell, config: {SCRIPT: "false; echo $PROJECT $NAMESPACE $JOB_NAME"}}
