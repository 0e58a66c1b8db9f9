{{/* The fields that the pods of the nodes share with the pod of the check before an upgrade. */}}
{{- define "moon.podBasics" -}}
automountServiceAccountToken: false
# The variables of a Service named kvserver would be read as keys of the configuration file.
enableServiceLinks: false
{{- $context := .Values.podSecurityContext | default dict }}
{{- $detects := has (toString .Values.openShift) (list "auto" "<nil>") }}
{{- if $detects | ternary (.Capabilities.APIVersions.Has "security.openshift.io/v1") .Values.openShift }}
{{- range $key := list "runAsUser" "runAsGroup" "fsGroup" }}
{{- if eq (int (get $context $key)) 65532 }}{{ $context = omit $context $key }}{{ end }}
{{- end }}
{{- end }}
securityContext: {{ toJson $context }}
{{- with concat ((.Values.global).imagePullSecrets | default list) .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The configuration file is an annotation of the pod. So a pod that an upgrade has not reached yet restarts with its old file. */}}
{{- define "moon.configVolume" -}}
name: config
downwardAPI:
  items:
    - path: kv.conf
      fieldRef:
        fieldPath: metadata.annotations['moon.internal/config']
{{- end }}

{{/* The template of the pods of a StatefulSet. It takes the chart's context and the component, which is `data` or `witness`. */}}
{{- define "moon.pod" -}}
{{- $component := index . 1 }}
{{- $isWitness := eq $component "witness" }}
{{- with index . 0 -}}
metadata:
  {{- $labels := dict "app.kubernetes.io/component" $component }}
  {{- if $isWitness }}{{ $_ := set $labels "moon.internal/revision" "guarded" }}{{ end }}
  labels: {{- merge $labels (include "moon.selector" . | fromYaml) .Values.podLabels .Values.commonLabels | toYaml | nindent 4 }}
  {{- $annotations := dict "moon.internal/config" (include "moon.config" .) }}
  {{- if .Values.metrics.enabled }}
  {{- $scheme := .Values.tls.enabled | ternary "https" "http" }}
  {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "21940" "prometheus.io/scheme" $scheme) }}
  {{- end }}
  annotations: {{- merge $annotations .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  {{- include "moon.podBasics" . | nindent 2 }}
  serviceAccountName: {{ include "moon.serviceAccountName" . | quote }}
  # A node waits with its stop while the majority needs it, so Kubernetes must not kill it meanwhile. This is a year.
  terminationGracePeriodSeconds: {{ eq .Values.architecture "standalone" | ternary 30 31536000 }}
  {{- $selector := dict "matchLabels" (include "moon.selector" . | fromYaml) | toJson }}
  affinity:
    {{- with .Values.affinity }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector: {{ $selector }}
    {{- end }}
  topologySpreadConstraints:
    {{- with .Values.topologySpreadConstraints }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector: {{ $selector }}
    {{- end }}
  containers:
    - name: kvserver
      image: {{ include "moon.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        - --id={{ $isWitness | ternary "2" "$(NODE)" }}
        - --file=/etc/kvserver/kv.conf
        {{- with .Values.voteWithoutData }}
        - {{ print "--vote-without-data=" . | quote }}
        {{- end }}
      env:
        - name: NODE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        # `kvctl restore -` copies its input to a temporary file, and only the volume is writable.
        - {name: TMPDIR, value: /data}
        - {name: KVCTL_SECRET_FILE, value: /secrets/cluster/secret}
        {{- with .Values.extraEnvVars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: rpc, containerPort: 21920}
        - {name: http, containerPort: 21940}
        {{- if not $isWitness }}
        - {name: redis, containerPort: 21930}
        - {name: redis-cluster, containerPort: 31930}
        - {name: redis-sentinel, containerPort: 22030}
        - {name: redis-replica, containerPort: 22130}
        {{- end }}
      {{- $scheme := .Values.tls.enabled | ternary "HTTPS" "HTTP" }}
      {{- $lives := printf "httpGet: {path: /livez, port: http, scheme: %s}" $scheme }}
      {{- $isReady := printf "httpGet: {path: /readyz, port: http, scheme: %s}" $scheme }}
      {{- if .Values.tls.authClients }}
      {{- /* The kubelet has no client certificate. */}}
      {{- $lives = "tcpSocket: {port: http}" }}
      {{- $command := list "/usr/bin/kvctl" "--endpoints=127.0.0.1:21920" (print "--tls-name=" (include "moon.host" .)) "health" "--ready" }}
      {{- range $flag, $file := dict "ca" .Values.tls.certCAFilename "cert" .Values.tls.certFilename "key" .Values.tls.certKeyFilename }}
      {{- $command = append $command (printf "--tls-%s=/secrets/tls/%s" $flag $file) }}
      {{- end }}
      {{- $isReady = printf "exec: {command: %s}" (toJson $command) }}
      {{- end }}
      startupProbe:
        {{ $lives }}
        periodSeconds: 2
        failureThreshold: 300
        terminationGracePeriodSeconds: 30
      livenessProbe:
        {{ $lives }}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
        terminationGracePeriodSeconds: 30
      # If all pods terminate, the Service still uses those that are ready. So the probe must fail before a node has drained.
      readinessProbe:
        {{ $isReady }}
        periodSeconds: {{ .Values.tls.authClients | default false | ternary 2 1 }}
        failureThreshold: {{ .Values.tls.authClients | default false | ternary 2 4 }}
        timeoutSeconds: 2
      resources: {{ $isWitness | ternary .Values.witness.resources .Values.resources | toJson }}
      securityContext: {{ toJson .Values.containerSecurityContext }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: config, mountPath: /etc/kvserver, readOnly: true}
        - {name: cluster, mountPath: /secrets/cluster, readOnly: true}
        {{- if .Values.auth.enabled }}
        - {name: auth, mountPath: /secrets/auth, readOnly: true}
        {{- end }}
        {{- if .Values.tls.enabled }}
        - {name: tls, mountPath: /secrets/tls, readOnly: true}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - {{ include "moon.configVolume" . | indent 6 | trim }}
    - name: cluster
      secret: {secretName: {{ include "moon.clusterSecretName" . | quote }}, defaultMode: 0440}
    {{- if .Values.auth.enabled }}
    - name: auth
      secret:
        secretName: {{ include "moon.secretName" . | quote }}
        defaultMode: 0440
        items: [{key: {{ include "moon.secretPasswordKey" . | quote }}, path: password}]
    {{- end }}
    {{- if .Values.tls.enabled }}
    - name: tls
      secret: {secretName: {{ include "moon.tlsSecretName" . | quote }}, defaultMode: 0440}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
