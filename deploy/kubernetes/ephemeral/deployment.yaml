# The label differs from that of the StatefulSet, so its services and its disruption budget leave these agents out.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: prime-ephemeral
  namespace: prime
  labels:
    app.kubernetes.io/name: prime-ephemeral
spec:  # without `replicas`, which each `kubectl apply` would reset
  selector:
    matchLabels:
      app.kubernetes.io/name: prime-ephemeral
  template:
    metadata:
      labels:
        app.kubernetes.io/name: prime-ephemeral
        io.prime.task-port: "true"  # exempts it from the prime-older-agents policy of 0.30.0, if that is still applied
      annotations:  # node autoscalers may not wait for the whole drain time
        karpenter.sh/do-not-disrupt: "true"
        cluster-autoscaler.kubernetes.io/safe-to-evict: "false"
    spec:
      serviceAccountName: prime
      enableServiceLinks: false  # the variables PRIME_... of a Service would be read as settings
      shareProcessNamespace: true  # reaps processes that tasks leave behind
      terminationGracePeriodSeconds: 604920  # a week and two minutes; the agent exits soon after PRIME_DRAIN_TIME
      automountServiceAccountToken: false  # the volume `api` replaces it, because tasks could read it
      securityContext:  # no runAsUser: the image's is root, and tasks can then use a cloud identity's token
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: prime
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: PRIME_KUBERNETES_TASK_ADDRESS
              value: prime-tasks.$(POD_NAMESPACE).svc:9102
            - name: PRIME_EPHEMERAL
              value: "true"
            - name: PRIME_SLOTS  # also the target in autoscaler.yaml
              value: "4"
            - name: PRIME_DRAIN_TIME  # longer than your longest task; an idle agent leaves at once
              value: 1h
            - name: PRIME_JOIN
              value: prime-0.prime-agents:9101,prime-1.prime-agents:9101,prime-2.prime-agents:9101
            - name: PRIME_BIND  # the other agents use this address
              value: "[$(POD_IP)]:9101"
            - name: PRIME_HTTP  # both IPv4 and IPv6
              value: "[::]:9100"
            - name: PRIME_CLUSTER_KEY
              value: /etc/prime/cluster.key
            - name: PRIME_BOOTSTRAP_TOKEN
              value: /etc/prime/bootstrap.token
            - name: PRIME_TOKEN_FILE  # for commands in the pod
              value: /etc/prime/bootstrap.token
            - name: PRIME_RUN_AS
              value: prime
            - name: PRIME_DATA_DIR  # a folder in the volume, because Kubernetes sets the mode of the volume itself
              value: /var/lib/prime/agent
          ports:
            - name: http
              containerPort: 9100
            - name: agents
              containerPort: 9101
            - name: tasks
              containerPort: 9102
          startupProbe:  # agents are added when the nodes are busy
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: "1"  # for the tasks: without room for this, a node autoscaler adds a node
              memory: 2Gi
            limits:
              memory: 2Gi  # includes tasks of the executor `process`
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]  # to run tasks as user 10001, who gets none
          volumeMounts:
            - name: data
              mountPath: /var/lib/prime
            - name: settings
              mountPath: /etc/prime
              readOnly: true
            - name: tmp
              mountPath: /tmp
            - name: api
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      volumes:
        - name: data
          emptyDir: {}
        - name: settings
          projected:
            defaultMode: 0400
            sources:
              - secret:
                  name: prime-keys
              - configMap:
                  name: prime-settings
        - name: tmp
          emptyDir: {}
        - name: api
          projected:
            defaultMode: 0400
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
