{{- if .Values.backup.enabled -}}
{{- $name := printf "%s-backup" (include "kiwi.name" .) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels:
            {{- include "kiwi.labels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "kiwi.podBasics" . | nindent 10 }}
          restartPolicy: Never
          # Old backups are deleted only after this container has succeeded.
          initContainers:
            - name: backup
              {{- include "kiwi.containerBasics" . | nindent 14 }}
              command:
                - kiwi-ctl
                - --node={{ include "kiwi.clientHost" . }}:6379
                - --password-file=/etc/kiwi/secrets/password
                {{- if .Values.tls.existingSecret }}
                - --tls
                - --cacert=/etc/kiwi/tls/ca.crt
                {{- if .Values.tls.authClients }}
                - --cert=/etc/kiwi/tls/tls.crt
                - --key=/etc/kiwi/tls/tls.key
                {{- end }}
                {{- end }}
                - backup
                {{- if .Values.encryption.existingSecret }}
                - --key-file=/etc/kiwi/encryption/keys
                {{- end }}
                - /backups/$(POD_NAME).kiwi
              env:
                - name: POD_NAME
                  valueFrom:
                    fieldRef:
                      fieldPath: metadata.name
              resources:
                {{- toYaml .Values.backup.resources | nindent 16 }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: secrets, mountPath: /etc/kiwi/secrets, readOnly: true}
                {{- if .Values.tls.existingSecret }}
                - {name: tls, mountPath: /etc/kiwi/tls, readOnly: true}
                {{- end }}
                {{- if .Values.encryption.existingSecret }}
                - {name: encryption, mountPath: /etc/kiwi/encryption, readOnly: true}
                {{- end }}
          containers:
            - name: prune
              {{- include "kiwi.containerBasics" . | nindent 14 }}
              command: [find, /backups, -maxdepth, "1", -name, "{{ $name }}-*", -mmin, "+{{ mul .Values.backup.keepDays 1440 }}", -print, -delete]
              resources:
                {{- toYaml .Values.backup.resources | nindent 16 }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: {{ .Values.backup.existingClaim | default $name }}
            - name: secrets
              secret:
                secretName: {{ include "kiwi.secretName" . }}
                defaultMode: 0440
                items:
                  - {key: password, path: password}
            {{- with .Values.tls.existingSecret }}
            - name: tls
              secret:
                secretName: {{ . }}
                defaultMode: 0440
                {{- if not $.Values.tls.authClients }}
                items:
                  - {key: ca.crt, path: ca.crt}
                {{- end }}
            {{- end }}
            {{- with .Values.encryption.existingSecret }}
            - name: encryption
              secret: {secretName: {{ . }}, defaultMode: 0440}
            {{- end }}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "kiwi.claimSpec" .Values.backup | nindent 2 }}
{{- end }}
{{- end }}
