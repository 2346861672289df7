{{/* The parts that the pods of durable and ephemeral agents share. */}}

{{/* With `helm upgrade --reuse-values` from an earlier chart, newer values lack their defaults. */}}
{{- define "prime.taskPort" -}}
{{- $port := .Values.taskPort | default 9102 | int }}
{{- if or (lt $port 1024) (gt $port 65535) (has $port (list 9100 9101)) }}
{{- fail (printf "taskPort: expected a port from 1024 to 65535 other than 9100 and 9101, got %v" .Values.taskPort) }}
{{- end }}
{{- $port }}
{{- end }}

{{- define "prime.settings" -}}
{{ with .Values.taskNamespaces -}}
kubernetes-namespace = {{ join "," . | quote }}
{{ end -}}
{{ if and .Values.ingress.enabled (not (regexMatch "(?m)^\\s*public-url\\s*=" .Values.settings)) -}}
public-url = "https://{{ .Values.ingress.host }}"
{{ end -}}
{{ if not (regexMatch "(?m)^\\s*slots\\s*=" .Values.settings) -}}
slots = {{ int .Values.agents.slots }}
{{ end -}}
{{ if and .Values.taskMemory (not (regexMatch `(?m)^\s*["']?task-memory["']?\s*=` .Values.settings)) -}}
task-memory = {{ toJson .Values.taskMemory }}
{{ end -}}
{{ with include "prime.executors" . -}}
{{ . }}
{{ end -}}
{{ if include "prime.podTemplate" . -}}
kubernetes-pod-template = "/etc/prime/task-pod.yaml"
{{ end -}}
{{ with .Values.podTemplates -}}
{{ if regexMatch "(?m)^\\s*\\[?kubernetes-pod-templates\\b" $.Values.settings -}}
{{ fail "podTemplates and kubernetes-pod-templates in settings are both set; remove the setting" -}}
{{ end -}}
{{ range $name, $_ := . -}}
kubernetes-pod-templates.{{ $name | quote }} = "/etc/prime/task-pod-{{ $name }}.yaml"
{{ end -}}
{{ end -}}
{{ include "prime.backupSettings" . -}}
{{ .Values.settings }}
{{- end }}

{{- define "prime.backupSettings" -}}
{{ $backup := include "prime.mapping" .Values.backup | fromJson -}}
{{ range $key := list "to" "every" "keep" -}}
{{ $value := get $backup $key -}}
{{ $isSet := not (or (kindIs "invalid" $value) (eq (toString $value) "")) -}}
{{ if and $backup.to $isSet -}}
{{ if regexMatch (printf `(?m)^\s*backup-%s\s*=` $key) $.Values.settings -}}
{{ fail (printf "backup.%s and backup-%s in settings are both set; remove the setting" $key $key) -}}
{{ end -}}
backup-{{ $key }} = {{ toJson $value }}
{{ end -}}
{{ end -}}
{{- end }}

{{/* The files of /etc/prime, without the keys. */}}
{{- define "prime.files" -}}
prime.toml: {{ include "prime.settings" . | quote }}
{{- with include "prime.podTemplate" . }}
task-pod.yaml: {{ quote . }}
{{- end }}
{{- range $name, $pod := .Values.podTemplates }}
task-pod-{{ $name }}.yaml: {{ toYaml $pod | quote }}
{{- end }}
{{- end }}

{{- define "prime.annotations" -}}
checksum/settings: {{ include "prime.files" . | sha256sum | quote }}
{{- range $name, $value := .Values.podAnnotations }}
{{ $name }}: {{ $value | quote }}
{{- end }}
{{- end }}

{{- define "prime.pod" -}}
serviceAccountName: {{ .Release.Name }}
enableServiceLinks: false
shareProcessNamespace: true
{{- /* The volume `api` replaces the usual token, which tasks could read. */}}
automountServiceAccountToken: false
securityContext:
  {{- /* Root is the image's user. With runAsUser, only root could read the token of a cloud identity. */}}
  {{- if not (include "prime.isRoot" .) }}
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  {{- end }}
  seccompProfile:
    type: RuntimeDefault
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Where pods run. `values` is .Values.agents or .Values.ephemeral, and `name` is the label of the pods. With `apart`, they
prefer different hosts, in addition to the affinity of the values.
*/}}
{{- define "prime.placement" -}}
{{- $own := dict "matchLabels" (dict "app.kubernetes.io/name" .name) }}
{{- with .values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- $affinity := include "prime.mapping" .values.affinity | fromJson }}
{{- if .apart }}
{{- $anti := include "prime.mapping" $affinity.podAntiAffinity | fromJson }}
{{- $byHost := dict "weight" 100 "podAffinityTerm" (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $own) }}
{{- $preferred := "preferredDuringSchedulingIgnoredDuringExecution" }}
{{- $_ := set $anti $preferred (prepend (get $anti $preferred | default list) $byHost) }}
{{- $_ := set $affinity "podAntiAffinity" $anti }}
{{- end }}
{{- with $affinity }}
affinity: {{ toJson . }}
{{- end }}
{{- $spread := .values.topologySpreadConstraints }}
{{- if and $spread (kindIs "slice" $spread) }}
topologySpreadConstraints:
  {{- range $spread }}
  {{- /* Without a selector, a constraint would count no pods. */}}
  {{- $constraint := include "prime.mapping" . | fromJson }}
  - {{ set $constraint "labelSelector" ($constraint.labelSelector | default $own) | toJson }}
  {{- end }}
{{- end }}
{{- $priority := .values.priorityClassName }}
{{- if and $priority (kindIs "string" $priority) }}
priorityClassName: {{ quote $priority }}
{{- end }}
{{- end }}

{{/* The request of a probe for `path`. The kubelet does not verify a certificate. */}}
{{- define "prime.probe" -}}
httpGet: {path: {{ .path }}, port: http{{ if include "prime.tls" .root }}, scheme: HTTPS{{ end }}}
{{- end }}

{{- define "prime.container" -}}
name: agent
image: "{{ required "set image.repository to your image of prime" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
ports:
  - name: http
    containerPort: 9100
  - name: agents
    containerPort: 9101
  - name: tasks
    containerPort: {{ include "prime.taskPort" . }}
{{- if include "prime.enabled" .Values.recovery }}
command: [sleep, infinity]
{{- else }}
readinessProbe:
  {{ include "prime.probe" (dict "root" . "path" "/readyz") }}
  periodSeconds: 5
  timeoutSeconds: 5
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
    {{- if include "prime.isRoot" . }}
    add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]
    {{- end }}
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
  {{- range .Values.volumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "prime.env" -}}
{{- $name := .Release.Name -}}
- name: POD_IP
  valueFrom:
    fieldRef:
      fieldPath: status.podIP
- name: POD_NAMESPACE
  valueFrom:
    fieldRef:
      fieldPath: metadata.namespace
- name: PRIME_KUBERNETES_TASK_ADDRESS
  value: {{ $name }}-tasks.$(POD_NAMESPACE).svc:{{ include "prime.taskPort" . }}
- name: PRIME_JOIN
  value: {{ $name }}-0.{{ $name }}-agents:9101,{{ $name }}-1.{{ $name }}-agents:9101,{{ $name }}-2.{{ $name }}-agents:9101
- name: PRIME_BIND
  value: "[$(POD_IP)]:9101"
- name: PRIME_HTTP
  value: "[::]:9100"
- name: PRIME_CLUSTER_KEY
  value: /etc/prime/cluster.key
- name: PRIME_BOOTSTRAP_TOKEN
  value: /etc/prime/bootstrap.token
- name: PRIME_TOKEN_FILE
  value: /etc/prime/bootstrap.token
{{- if include "prime.isRoot" . }}
- name: PRIME_RUN_AS
  value: prime
{{- end }}
- name: PRIME_DATA_DIR
  value: /var/lib/prime/agent
{{- with .Values.env }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "prime.volumes" -}}
- name: settings
  projected:
    defaultMode: 256
    sources:
      - secret:
          name: {{ .Values.keysSecret | quote }}
      - configMap:
          name: {{ .Release.Name }}-settings
- name: tmp
  emptyDir: {}
- name: api
  projected:
    defaultMode: 256
    sources:
      - serviceAccountToken: {path: token, expirationSeconds: 3600}
      - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
      - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
{{- range .Values.volumes }}
- {{ toJson . }}
{{- end }}
{{- end }}
