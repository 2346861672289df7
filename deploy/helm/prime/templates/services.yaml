apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-agents
  namespace: {{ .Release.Namespace }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ .Release.Name }}
  ports:
    - name: agents
      port: 9101
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  {{- with .Values.serviceAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
  {{- if .Values.serviceMonitor.enabled }}
  labels:
    app.kubernetes.io/name: {{ .Release.Name }}
  {{- end }}
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: {{ .Release.Name }}
  ports:
    - name: http
      port: 9100
      {{- if include "prime.tls" . }}
      appProtocol: https
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-tasks
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    app.kubernetes.io/name: {{ .Release.Name }}
  ports:
    - name: tasks
      port: {{ include "prime.taskPort" . }}
      targetPort: tasks
