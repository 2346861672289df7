project: {name: programs-22}
namespaces: [{name: main, job: {path: jobs}}]
