name: risky
trigger: {webhook: {secret: HOOK}}
behavior: {overlap: skip}
params: {note: {required: false}}
env: {TARGET: "${HOME}/out"}
task: {name: shell}
