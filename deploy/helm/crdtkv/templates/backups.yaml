{{- $backup := .Values.backup -}}
{{- $isOnClaim := and $backup.claim (hasPrefix "/backups/" (print (clean $backup.destination) "/")) -}}
{{- if and (or $backup.schedule $backup.archiver) (not (or $isOnClaim (hasPrefix "s3://" $backup.destination))) -}}
  {{- fail "backup.destination must be s3://BUCKET/PREFIX, or a directory under /backups together with backup.claim" -}}
{{- end -}}
{{- if $backup.schedule }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
spec:
  schedule: {{ quote $backup.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: { app.kubernetes.io/name: crdtkv-backup, crdtkv-client: "true" }
        spec:
          restartPolicy: Never
          {{- $arguments := list "create" (printf "--keep-days=%d" (int $backup.keepDays)) }}
          {{- include "crdtkv.backupPod" (dict "root" . "arguments" $arguments) | nindent 10 }}
{{- end }}
{{- if $backup.archiver }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: archiver
spec:
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: { app.kubernetes.io/name: crdtkv-archiver }
  template:
    metadata:
      labels: { app.kubernetes.io/name: crdtkv-archiver, crdtkv-client: "true" }
      {{- include "crdtkv.restartWithConfig" . }}
    spec:
      {{- include "crdtkv.backupPod" (dict "root" . "arguments" (list "follow")) | nindent 6 }}
{{- end }}
