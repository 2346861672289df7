echo {{ .DSTART }} {{ .DEND }}
