{{/* A change of the file restarts a pod. Kustomize achieves that by the name of the ConfigMap. */}}
{{- define "crdtkv.restartWithConfig" -}}
{{- if not .Values.kustomizeBase }}
      annotations: { checksum/config: {{ fromYaml .Values.config | toJson | sha256sum | quote }} }
{{- end }}
{{- end -}}

{{/* The first fields of every pod, unindented. */}}
{{- define "crdtkv.pod" -}}
enableServiceLinks: false  # or the Service `crdtkv` would set variables CRDTKV_…, which the program may read
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch  # do not walk the whole disk at every start
  seccompProfile: { type: RuntimeDefault }
shareProcessNamespace: true  # as PID 1, a program would miss a SIGTERM that comes before it has a handler
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "crdtkv.confined" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end -}}

{{/* The last fields of a container with an operator's certificate, and its pod's volumes. Takes `root` and `backups`. */}}
{{- define "crdtkv.asOperator" -}}
{{- $values := .root.Values -}}
{{- $claim := and .backups $values.backup.claim -}}
{{- $secret := and .backups $values.backup.envSecret }}
    image: {{ $values.image }}
    imagePullPolicy: {{ $values.imagePullPolicy }}
    {{- with $secret }}
    envFrom:
      - secretRef: { name: {{ quote . }} }
    {{- end }}
    {{- include "crdtkv.confined" . | nindent 4 }}
    volumeMounts:
      - { name: datacenters, mountPath: /etc/crdtkv, readOnly: true }
      - { name: certificates, mountPath: /etc/crdtkv-certificates, readOnly: true }
      - { name: tmp, mountPath: /tmp }
      {{- if $claim }}
      - { name: backups, mountPath: /backups }
      {{- end }}
volumes:
  - name: datacenters
    configMap: { name: datacenters }
  - name: certificates
    secret: { secretName: operator, defaultMode: 0440 }
  - name: tmp
    emptyDir: {}
  {{- with $claim }}
  - name: backups
    persistentVolumeClaim: { claimName: {{ quote . }} }
  {{- end }}
{{- end -}}

{{/* The spec of a pod that runs `crdtkv backup`. Takes `root` and `arguments`. */}}
{{- define "crdtkv.backupPod" -}}
{{- $backup := .root.Values.backup -}}
{{- $scope := ternary list (list "--dc" .root.Values.datacenter) $backup.allDatacenters -}}
serviceAccountName: crdtkv
automountServiceAccountToken: false
{{ include "crdtkv.pod" .root }}
containers:
  - name: backup
    args: {{ concat (list "backup") .arguments (list $backup.destination) $scope | toJson }}
    resources: {{ toJson $backup.resources }}
    {{- include "crdtkv.asOperator" (dict "root" .root "backups" true) }}
{{- end -}}
