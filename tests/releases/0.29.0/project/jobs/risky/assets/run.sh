echo {{ .params.event }}
