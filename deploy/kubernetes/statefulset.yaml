apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: prime
  namespace: prime
  labels:
    app.kubernetes.io/name: prime
spec:
  replicas: 3  # new agents join automatically; before you reduce it, run `prime cluster leave AGENT`
  serviceName: prime-agents
  podManagementPolicy: Parallel  # they found the cluster together
  selector:
    matchLabels:
      app.kubernetes.io/name: prime
  template:
    metadata:
      labels:
        app.kubernetes.io/name: prime
        io.prime.task-port: "true"  # exempts it from the prime-older-agents policy of 0.30.0, if that is still applied
      annotations:  # an eviction ends the agent's local tasks; without such tasks you can remove both
        karpenter.sh/do-not-disrupt: "true"
        cluster-autoscaler.kubernetes.io/safe-to-evict: "false"
    spec:
      serviceAccountName: prime
      enableServiceLinks: false  # the variables PRIME_... of a Service would be read as settings
      shareProcessNamespace: true  # reaps processes that tasks leave behind
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false  # the volume `api` replaces it, because tasks could read it
      securityContext:  # no runAsUser: the image's is root, and tasks can then use a cloud identity's token
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: prime
      containers:
        - name: agent
          image: prime
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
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
            - name: PRIME_ADVERTISE
              value: $(POD).prime-agents:9101
            - name: PRIME_JOIN
              value: prime-0.prime-agents:9101,prime-1.prime-agents:9101,prime-2.prime-agents:9101
            - name: PRIME_BOOTSTRAP_EXPECT
              value: "3"
            - name: PRIME_BIND  # IPv4 or IPv6, whichever the cluster and its DNS names prefer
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
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            initialDelaySeconds: 10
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
              cpu: 250m
              memory: 512Mi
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
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
