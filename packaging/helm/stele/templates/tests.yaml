{{- /*
The pods of `helm test`. Each runs `etcdctl endpoint health`, which fails unless every endpoint reaches a quorum and
reports no alarm. There are two checks, because the pods and the member list can differ: a pod may not have joined, and
a member may have lost its pod in a scale-down. Helm 3 cannot print the logs of a pod with two containers.
*/}}

{{- /* The specification of a pod. Takes a list of the root context and the check. */}}
{{- define "stele.testSpec" }}
{{- $root := first . }}
{{- $check := last . }}
{{- $name := include "stele.name" $root }}
{{- $test := $root.Values.test }}
{{- $tls := include "stele.clientTlsValues" $root | fromJson }}
{{- /* The check accepts any user, even an unknown one, so the common name of a certificate suffices. */}}
{{- $hasCertificate := and $tls.enabled $tls.clientCertAuth }}
{{- $passwordSecret := $test.passwordSecret }}
{{- if not (or $passwordSecret $hasCertificate) }}
{{- $passwordSecret = $root.Values.auth.secretName }}
{{- end }}
{{- $user := $test.user | default "root" }}
{{- $installed := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name -}}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext: {{- include "stele.podSecurityContext" (list $root $installed) | nindent 4 }}
  {{- with include "stele.serviceAccountName" $root }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
  {{- with get $root.Values $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- with $root.Values.nodeAffinity }}
  affinity:
    nodeAffinity: {{- toYaml . | nindent 6 }}
  {{- end }}
  containers:
    - name: etcdctl
      image: {{ include "stele.image" $root | quote }}
      {{- if kindIs "map" $root.Values.image }}
      imagePullPolicy: {{ $root.Values.image.pullPolicy }}
      {{- end }}
      command: [/usr/local/bin/etcdctl, endpoint, health]
      args:
        - --endpoints={{ join "," $check.endpoints }}
        {{- if eq $check.name "members" }}
        - --cluster
        {{- end }}
        # A network policy can take a few seconds to admit a new pod.
        - --dial-timeout=10s
        - --command-timeout=10s
        {{- if $tls.enabled }}
        - --cacert=/etc/etcd/server/ca.crt
        {{- end }}
        {{- if $hasCertificate }}
        - --cert=/etc/etcd/server/tls.crt
        - --key=/etc/etcd/server/tls.key
        {{- end }}
        {{- if $passwordSecret }}
        - {{ printf "--user=%s" $user | quote }}
      env:
        - name: ETCDCTL_PASSWORD
          valueFrom:
            secretKeyRef:
              name: {{ quote $passwordSecret }}
              key: {{ $test.passwordKey | default (printf "%s-password" $user) | quote }}
              # Without the key, etcdctl fails at once. The kubelet would wait for it until Helm's timeout.
              optional: true
        {{- end }}
      # A namespace's quota may require all four.
      resources:
        requests: {cpu: 100m, memory: 128Mi}
        limits: {cpu: 100m, memory: 128Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      terminationMessagePolicy: FallbackToLogsOnError
      {{- if $tls.enabled }}
      volumeMounts:
        - {name: server-tls, mountPath: /etc/etcd/server, readOnly: true}
  volumes:
    - name: server-tls
      secret:
        secretName: {{ $tls.secretName | default (printf "%s-server" $name) | quote }}
        defaultMode: 288 # 0440
      {{- end }}
{{- end }}

{{- $name := include "stele.name" . }}
{{- $scheme := include "stele.clientScheme" . }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s://%s-%d.%s:2379" $scheme $name . (include "stele.domain" $)) }}
{{- end }}
{{- $service := printf "%s://%s.%s.svc.%s:2379" $scheme $name .Release.Namespace .Values.clusterDomain }}
{{- $checks := list (dict "name" "pods" "endpoints" $pods) (dict "name" "members" "endpoints" (list $service)) }}

{{- $test := .Values.test }}
{{- $labels := include "stele.testSelector" . | fromYaml }}
{{- $labels = merge $labels ($test.podLabels | default dict) (.Values.podLabels | default dict) }}
{{- $labels = omit $labels "stele/cluster" }}

{{- range $weight, $check := $checks }}
{{- /*
A finished pod stays until its next run, so that its log can be read. If the first check fails, however, the second does
not run, and `--logs` would print its old log. Helm 4.2 can delete a pod after it has printed the log; Helm 3 cannot.
*/}}
{{- $deletion := "before-hook-creation" }}
{{- if and (gt $weight 0) (semverCompare ">=4.2.0-0" $.Capabilities.HelmVersion.Version) }}
{{- $deletion = "before-hook-creation,hook-succeeded,hook-failed" }}
{{- end }}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" $deletion "helm.sh/hook-weight" (toString $weight) }}
{{- $annotations := merge $hook ($test.podAnnotations | default dict) ($.Values.podAnnotations | default dict) }}
{{- $spec := include "stele.testSpec" (list $ $check) }}
{{- /*
`kubectl apply` takes a hook for an ordinary pod, whose specification and security annotations cannot change. A different
pod therefore gets a different name.
*/}}
{{- $digest := list $spec $annotations | toJson | sha256sum | trunc 8 }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test-{{ $check.name }}-{{ $digest }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
  annotations: {{- toYaml $annotations | nindent 4 }}
{{ $spec }}
{{- end }}
