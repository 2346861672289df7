project: {name: keys-29, variables: {REGION: eu}}
namespaces: [{name: main, job: {path: jobs}}]
