# Agents that meet the Pod Security level `restricted`: docs/kubernetes.md#users. All tasks run as pods.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: StatefulSet|Deployment, name: prime.*}
    patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: any}
      spec:
        template:
          spec:
            securityContext:
              runAsNonRoot: true
              runAsUser: 10001
              runAsGroup: 10001
              fsGroup: 10001
              fsGroupChangePolicy: OnRootMismatch
            containers:
              - name: agent
                env:
                  - {name: PRIME_RUN_AS, $patch: delete}
                  - {name: PRIME_EXECUTORS, value: kubernetes}  # local tasks could read the keys
                securityContext:
                  capabilities: {add: null}
