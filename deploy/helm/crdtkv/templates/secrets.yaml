{{- $secrets := pick .Values.secrets "certificates" "operator" -}}
{{- range $user, $files := .Values.secrets.clients -}}
  {{- $name := printf "client-%s" $user | lower | replace "_" "-" -}}
  {{- if hasKey $secrets $name -}}
    {{- fail (printf "two clients would share the Secret %s: rename one" $name) -}}
  {{- end -}}
  {{- $_ := set $secrets $name $files -}}
{{- end -}}
{{- range $name, $files := $secrets }}
{{- if $files }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
data:
  {{- range $file, $content := $files }}
  {{ quote $file }}: {{ b64enc $content | quote }}
  {{- end }}
{{- end }}
{{- end }}
