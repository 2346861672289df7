project: {name: programs-24}
namespaces: [{name: main, job: {path: jobs}}]
