{{- with .Values.ingress }}
{{- if .enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $.Release.Name }}
  namespace: {{ $.Release.Namespace }}
  {{- /* The requirements of docs/access.md#proxies. Other controllers ignore these annotations. */}}
  {{- $annotations := dict "nginx.ingress.kubernetes.io/proxy-body-size" "256m" "nginx.ingress.kubernetes.io/proxy-read-timeout" "120" }}
  {{- if include "prime.tls" $ }}
  {{- $_ := set $annotations "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS" }}
  {{- end }}
  {{- range $name, $value := include "prime.mapping" .annotations | fromJson }}
  {{- $_ := set $annotations $name $value }}
  {{- end }}
  annotations: {{ toJson $annotations }}
spec:
  {{- with .className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  tls:
    - hosts: [{{ required "set ingress.host to the name at which users reach prime" .host | quote }}]
      {{- with .tlsSecret }}
      secretName: {{ . | quote }}
      {{- end }}
  rules:
    - host: {{ .host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ $.Release.Name }}
                port:
                  name: http
{{- end }}
{{- end }}
