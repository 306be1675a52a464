{{- define "kiwi.statefulSet" -}}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.existingSecret) -}}
{{- $grace := int (.Values.terminationGracePeriodSeconds | default 3600) -}}
{{- /* Cluster clients follow redirects to the names of pods. So the pod that restarted last must not take over while
DNS may still give them its old address. Unlike minReadySeconds, a delay of the stop also holds for a drain. */ -}}
{{- $redirects := and (gt (int .Values.replicas) 1) (contains "cluster-enabled yes" (include "kiwi.conf" .)) -}}
{{- $delay := ternary 30 5 $redirects -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "kiwi.shardName" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  # This number must equal the replicas in the ConfigMap.
  replicas: {{ int .Values.replicas }}
  serviceName: {{ include "kiwi.shardName" . }}-nodes
  # No node becomes ready without a majority, so the pods must start together.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  # The volumes outlive the StatefulSet, so a release that deletes it by mistake loses no data.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "kiwi.serverLabels" . | nindent 6 }}
    {{- if eq (int .Values.replicas) 1 }}
    # A selector is immutable, so this term makes the API server refuse a change between a single node and a cluster.
    matchExpressions:
      - {key: app.kubernetes.io/instance, operator: Exists}
    {{- end }}
  template:
    metadata:
      labels:
        {{- merge (include "kiwi.serverLabels" . | fromYaml) (.Values.podLabels | default dict) (.Values.commonLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        # The configuration is part of the pod. From a ConfigMap, a mistake would reach all pods at their next start.
        kiwi.conf: |
          {{- include "kiwi.conf" . | nindent 10 }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "kiwi.serviceAccountName" . }}
      automountServiceAccountToken: false
      {{- if gt (int .Values.replicas) 1 }}
      terminationGracePeriodSeconds: {{ $grace }}
      {{- end }}
      {{- include "kiwi.podBasics" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      affinity:
        {{- include "kiwi.serverAffinity" . | nindent 8 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: kiwi
          {{- include "kiwi.containerBasics" . | nindent 10 }}
          command: [kiwi-server, /etc/kiwi/config/kiwi.conf]
          {{- with .Values.extraArgs }}
          args: {{ toJson . }}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: KIWI_RAFT_ANNOUNCE_HOST
              value: $(POD_NAME).{{ include "kiwi.nodesDomain" . }}
            # A terminating pod serves on while the quorum needs it. The rest of the grace period is for the shutdown.
            - name: KIWI_RAFT_SHUTDOWN_WAIT
              value: {{ sub $grace (add $delay 30) | quote }}
            {{- if .Values.shards }}
            - name: KIWI_SHARD_HOST
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            {{- if not (hasKey .Values.config "availability-zone") }}
            # The variable is empty, and has no effect, unless Kubernetes copies this label from the machine to the pod.
            - name: KIWI_AVAILABILITY_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- end }}
            {{- end }}
            {{- include "kiwi.ctlEnv" (dict "root" . "host" "$(KIWI_RAFT_ANNOUNCE_HOST)" "certificate" true "keys" .Values.encryption.existingSecret) | nindent 12 }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: raft, containerPort: 16379}
            - {name: metrics, containerPort: 9722}
          # The node answers /livez while it loads or refuses clients, so it needs no startup probe.
          livenessProbe:
            httpGet: {path: /livez, port: metrics, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: {path: /readyz, port: metrics, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            # The node keeps serving until the Service has stopped sending new clients to it.
            preStop:
              sleep:
                seconds: {{ $delay }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/kiwi/config, readOnly: true}
            - {name: size, mountPath: /etc/kiwi/size, readOnly: true}
            {{- include "kiwi.secretMounts" . | nindent 12 }}
            {{- if .Values.users.existingSecret }}
            - {name: users, mountPath: /etc/kiwi/users, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: config
          downwardAPI:
            items:
              - path: kiwi.conf
                fieldRef:
                  fieldPath: metadata.annotations['kiwi.conf']
        - name: size
          configMap:
            name: {{ include "kiwi.name" . }}
        - name: secrets
          secret: {secretName: {{ include "kiwi.secretName" . }}, defaultMode: 0440}
        {{- with .Values.users.existingSecret }}
        - name: users
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.encryption.existingSecret }}
        - name: encryption
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- if .Values.cache }}
        # Holds scratch files while a member joins.
        - name: data
          emptyDir: {}
        {{- else }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "kiwi.dataClaimSpec" . | nindent 8 }}
        {{- end }}
{{- end }}

{{- include "kiwi.forEachShard" (list . "kiwi.statefulSet") }}
