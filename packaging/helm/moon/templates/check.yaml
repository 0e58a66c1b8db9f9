# Before an upgrade stops any node, the new image must start and accept the new configuration.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "moon.fullname" . }}-check
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "moon.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      # The pod lacks the labels of the nodes, so that no Service selects it.
      labels: {{ merge (dict) .Values.podLabels .Values.commonLabels | toJson }}
      {{- $config := dict "moon.internal/config" (printf "%s\n" (include "moon.settings" .)) }}
      annotations: {{- merge $config .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "moon.podBasics" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          image: {{ include "moon.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [check, /etc/kvserver/kv.conf]
          env: {{ toJson .Values.extraEnvVars }}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {cpu: 500m, memory: 256Mi}}
          securityContext: {{ toJson .Values.containerSecurityContext }}
          volumeMounts:
            - {name: config, mountPath: /etc/kvserver, readOnly: true}
      volumes:
        - {{ include "moon.configVolume" . | indent 10 | trim }}
