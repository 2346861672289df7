project: {name: programs-23}
namespaces: [{name: main, job: {path: jobs}}]
