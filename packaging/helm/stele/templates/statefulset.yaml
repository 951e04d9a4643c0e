{{- $name := include "stele.name" . }}
{{- $peerUrl := include "stele.peerUrl" (list . "POD") }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $installedUrl := dig "metadata" "annotations" "stele/peer-url" $peerUrl $installed }}
{{- if ne $installedUrl $peerUrl }}
{{- fail (printf "tls.peer.enabled and clusterDomain cannot change, because the peer URLs are %s" $installedUrl) }}
{{- end }}
{{- if and (hasPrefix "file:" .Values.backup.url) (not (or .Values.backup.claimName .Values.extraVolumeMounts)) }}
{{- fail "a file: backup.url needs backup.claimName or extraVolumeMounts, because all members share the directory" }}
{{- end }}
{{- if and .Values.auth.passwordSecrets (not .Values.auth.secretName) }}
{{- fail "auth.passwordSecrets needs auth.secretName, without which authentication stays off" }}
{{- end }}
{{- $retention := toJson .Values.compaction.retention | trimAll "\"" }}
{{- if regexMatch "[smh]$" $retention }}
{{- include "stele.checkDuration" (list "compaction.retention" $retention) }}
{{- else if include "stele.exceeds" (list $retention "9223372036854775807") }}
{{- fail "compaction.retention does not fit into 64 bits" }}
{{- else if and (ne (toString .Values.compaction.mode) "revision") (regexMatch "^[0-9]+$" $retention) }}
{{- include "stele.checkDuration" (list "compaction.retention" (print $retention "h")) }}
{{- end }}
{{- if .Values.backup.url }}
{{- include "stele.checkDuration" (list "backup.interval" .Values.backup.interval) }}
{{- $now := now }}
{{- if (dateModify (toString .Values.backup.interval) $now).Before (dateModify "10ms" $now) }}
{{- fail "backup.interval must be at least 10ms" }}
{{- end }}
{{- include "stele.checkDuration" (list "backup.retention" .Values.backup.retention) }}
{{- $extras := toJson (list .Values.extraArgs .Values.extraEnv) }}
{{- $hasRecipients := or .Values.backup.encryptionRecipients (regexMatch "(?i)backup.encryption.recipient" $extras) }}
{{- /* `helm template` and Argo CD take a running release for a new one. Only they get nothing at all from a lookup. */}}
{{- if and .Release.IsInstall (not $hasRecipients) (lookup "v1" "Service" .Release.Namespace "") }}
{{- fail "backup.url needs backup.encryptionRecipients; set it to age public keys, or to [none] for plaintext" }}
{{- end }}
{{- end }}
{{- $shutdownDelay := include "stele.shutdownDelay" . | int }}
{{- $secrets := list }}
{{- range $role, $tls := dict "peer" .Values.tls.peer "server" (include "stele.clientTlsValues" . | fromJson) }}
{{- if $tls.enabled }}
{{- $secret := $tls.secretName | default (printf "%s-%s" $name $role) }}
{{- $secrets = append $secrets (dict "name" $secret "volume" (printf "%s-tls" $role) "dir" $role) }}
{{- end }}
{{- end }}
{{- with .Values.auth.secretName }}
{{- $secrets = append $secrets (dict "name" . "volume" "auth" "dir" "auth") }}
{{- end }}
{{- range $at, $_ := .Values.auth.passwordSecrets }}
{{- $secrets = append $secrets (dict "name" . "volume" (printf "passwords-%d" $at) "dir" (printf "passwords/%s" .)) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "stele.labels" . | nindent 4 }}
  annotations:
    stele/peer-url: {{ $peerUrl }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-members
  # No member is ready until all have started. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ include "stele.updateStrategy" . }}
    {{- if eq (include "stele.updateStrategy" .) "RollingUpdate" }}
    # Without this, a pod that is deleted during an update returns with the old flags.
    rollingUpdate:
      partition: 0
    {{- end }}
  selector:
    matchLabels: {{- include "stele.selector" . | nindent 6 }}
  template:
    metadata:
      {{- $labels := include "stele.podSelector" . | fromYaml }}
      labels: {{- merge $labels .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      # A service named etcd would add ETCD_* variables, which the member reads as flags.
      enableServiceLinks: false
      {{- if $shutdownDelay }}
      # The period includes the delay. The member keeps Kubernetes' default of 30 seconds for its shutdown.
      terminationGracePeriodSeconds: {{ add $shutdownDelay 30 }}
      {{- end }}
      securityContext: {{- include "stele.podSecurityContext" (list . $installed) | nindent 8 }}
      {{- with include "stele.serviceAccountName" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- range $key := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        podAntiAffinity:
          {{- if eq .Values.nodeSpread "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "stele.podSelector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "stele.podSelector" . | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "stele.podSelector" . | nindent 14 }}
      containers:
        - name: etcd
          image: {{ include "stele.image" . | quote }}
          {{- if kindIs "map" .Values.image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- end }}
          command: [/usr/local/bin/etcd]
          args: {{- include "stele.flags" . | nindent 12 }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- if include "stele.clientTls" . }}
            # For `kubectl exec POD -- etcdctl`.
            - {name: ETCDCTL_CACERT, value: /etc/etcd/server/ca.crt}
            {{- if .Values.tls.client.clientCertAuth }}
            - {name: ETCDCTL_CERT, value: /etc/etcd/server/tls.crt}
            - {name: ETCDCTL_KEY, value: /etc/etcd/server/tls.key}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.backup.credentialsSecret }}
          envFrom:
            - secretRef:
                name: {{ quote . }}
          {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # A member responds once it has loaded its database, which may take 30 minutes.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          # /livez needs no quorum, but waits while a snapshot from the leader is indexed.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 30
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            {{- if ge (int .Values.replicas) 3 }}
            initialDelaySeconds: {{ int .Values.readinessDelaySeconds }}
            {{- end }}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 3
          {{- if $shutdownDelay }}
          # SIGTERM closes the client port at once, but nodes route to a deleted pod until they learn of the deletion.
          lifecycle:
            preStop:
              sleep: {seconds: {{ $shutdownDelay }}}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            {{- range $secrets }}
            - {name: {{ .volume }}, mountPath: /etc/etcd/{{ .dir }}, readOnly: true}
            {{- end }}
            {{- if .Values.backup.claimName }}
            - {name: backups, mountPath: /backups}
            {{- end }}
            {{- if .Values.prefixLimits }}
            # The kubelet updates a mounted directory, but not a subPath.
            - {name: stele-prefix-limits, mountPath: /etc/etcd/stele-prefix-limits, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or $secrets .Values.backup.claimName .Values.prefixLimits .Values.extraVolumes }}
      volumes:
        {{- range $secrets }}
        - name: {{ .volume }}
          secret:
            secretName: {{ quote .name }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- with .Values.backup.claimName }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ quote . }}
        {{- end }}
        {{- if .Values.prefixLimits }}
        - name: stele-prefix-limits
          configMap:
            name: {{ $name }}-prefix-limits
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
