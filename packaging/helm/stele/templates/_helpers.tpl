{{/* The name of the StatefulSet. Kubernetes derives a label from it that leaves room for 52 characters. */}}
{{- define "stele.name" -}}
{{- $name := ternary .Release.Name (printf "%s-stele" .Release.Name) (regexMatch "stele|etcd" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The StatefulSet's selector, which can never change. All aliases in a parent chart have the same. */}}
{{- define "stele.selector" -}}
app.kubernetes.io/name: stele
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The selector of everything else that refers to the pods. */}}
{{- define "stele.podSelector" -}}
{{ include "stele.selector" . }}
stele/cluster: {{ include "stele.name" . | quote }}
{{- end -}}

{{/* The selector of the pods of `helm test`. Their different name keeps them out of the selectors above. */}}
{{- define "stele.testSelector" -}}
app.kubernetes.io/name: stele-test
app.kubernetes.io/instance: {{ .Release.Name | quote }}
stele/test-of: {{ include "stele.name" . | quote }}
{{- end -}}

{{- define "stele.labels" -}}
{{ include "stele.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* A string or an integer. Integers from a values file are floats, which would print as 1e+06. */}}
{{- define "stele.text" -}}{{ kindIs "string" . | ternary . (int64 .) }}{{- end -}}

{{/*
Not empty if a number is above a maximum. Takes a list of both as text, because templates lack unsigned 64-bit numbers.
JSON writes a number with an exponent from 1e+21 on.
*/}}
{{- define "stele.exceeds" -}}
{{- $number := regexReplaceAll "^0+" (first .) "" -}}
{{- if or (contains "e+" $number) (gt (len $number) 20) (gt (printf "%020s" $number) (printf "%020s" (last .))) -}}
true
{{- end -}}
{{- end -}}

{{/* Fails unless a duration fits into 64 bits of nanoseconds. Takes a list of the value's name and the duration. */}}
{{- define "stele.checkDuration" -}}
{{- $duration := toString (last .) -}}
{{- $now := now -}}
{{- /* dateModify ignores a duration that it cannot parse. The added nanosecond distinguishes that from zero. */ -}}
{{- if and (ne $duration "0") ($now.Equal (dateModify (print $duration "1ns") $now)) -}}
{{- fail (printf "%s must be a duration of at most 2562047h, not %s" (first .) $duration) -}}
{{- end -}}
{{- end -}}

{{/* The image reference. `image` itself may be one, in place of the map. */}}
{{- define "stele.image" -}}
{{- $image := kindIs "string" .Values.image | ternary (dict "repository" .Values.image) .Values.image -}}
{{- $repository := required "set image.repository to the repository that holds Stele's image" $image.repository -}}
{{- if $image.digest -}}
{{ regexReplaceAll "@.*" $repository "" }}@{{ $image.digest }}
{{- else if $image.tag -}}
{{ regexReplaceAll "[:@][^/]*$" $repository "" }}:{{ include "stele.text" $image.tag }}
{{- else if regexMatch "[:@][^/]*$" $repository -}}
{{ $repository }}
{{- else -}}
{{ $repository }}:{{ .Chart.AppVersion }}
{{- end -}}
{{- end -}}

{{/* Empty for the namespace's default account. */}}
{{- define "stele.serviceAccountName" -}}
{{- if .Values.serviceAccountName -}}
{{ .Values.serviceAccountName }}
{{- else if .Values.serviceAccount.create -}}
{{ include "stele.name" . }}
{{- end -}}
{{- end -}}

{{/* A pod in maintenance never becomes ready, so a rolling update would stop one member and then stall. */}}
{{- define "stele.updateStrategy" -}}
{{- if .Values.maintenance }}OnDelete{{ else }}{{ .Values.updateStrategy }}{{ end -}}
{{- end -}}

{{/*
The seconds between a pod's deletion and its SIGTERM. With fewer than three replicas, no other member could serve the
new connections. The image has no `sleep` program, and Kubernetes rejects its own sleep action before 1.30.
*/}}
{{- define "stele.shutdownDelay" -}}
{{- if and (ge (int .Values.replicas) 3) (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) -}}
{{ int .Values.shutdownDelaySeconds }}
{{- else -}}
0
{{- end -}}
{{- end -}}

{{/*
The pods' security context. Takes a list of the root context and the installed StatefulSet. OpenShift assigns the IDs,
and rejects the chart's. A release that has run with them there has an exemption, and its files belong to that user.
*/}}
{{- define "stele.podSecurityContext" -}}
{{- $root := first . -}}
{{- $context := $root.Values.podSecurityContext | default dict -}}
{{- $assignsIds := $root.Values.openShift -}}
{{- if not (kindIs "bool" $assignsIds) -}}
{{- $user := dig "spec" "template" "spec" "securityContext" "runAsUser" 0 (last .) -}}
{{- $hasRun := and $user (dig "status" "replicas" 0 (last .)) -}}
{{- $isDefault := eq (int $context.runAsUser) 65534 -}}
{{- $assignsIds = and ($root.Capabilities.APIVersions.Has "security.openshift.io/v1") $isDefault (not $hasRun) -}}
{{- end -}}
{{- range list "runAsUser" "runAsGroup" "fsGroup" -}}
{{- if and $assignsIds (eq (int (get $context .)) 65534) -}}
{{- $context = omit $context . -}}
{{- end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{/* The domain of the headless service, in which every pod has its name. */}}
{{- define "stele.domain" -}}
{{ include "stele.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/*
The flags of the installed members and the Secret of their client port, as JSON. While the volumes grow, only the pods
exist.
*/}}
{{- define "stele.installed" -}}
{{- $name := include "stele.name" . -}}
{{- $pod := ((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).template -}}
{{- $pod = $pod | default (lookup "v1" "Pod" .Release.Namespace (print $name "-0")) -}}
{{- $installed := dict "flags" list -}}
{{- range ($pod.spec).containers -}}
{{- $_ := set $installed "flags" (concat $installed.flags (.args | default list)) -}}
{{- end -}}
{{- range ($pod.spec).volumes -}}
{{- if eq .name "server-tls" -}}
{{- $_ := set $installed "secretName" (.secret).secretName -}}
{{- end -}}
{{- end -}}
{{- toJson $installed -}}
{{- end -}}

{{/*
Not empty if the client port has TLS. With `auto`, a running cluster stays as it is, and a new one gets client
certificates unless it has users.
*/}}
{{- define "stele.clientTls" -}}
{{- $tls := .Values.tls.client -}}
{{- $choose := "set tls.client.enabled to true for client certificates, or to false for a port without TLS, which is open to everyone unless you set auth.secretName" -}}
{{- $isEnabled := true -}}
{{- if kindIs "bool" $tls.enabled -}}
{{- $isEnabled = $tls.enabled -}}
{{- else -}}
{{- $installed := include "stele.installed" . | fromJson -}}
{{- $peer := .Values.tls.peer -}}
{{- $generated := print (include "stele.name" .) "-server" -}}
{{- $hasGeneratedCa := not (empty (lookup "v1" "Secret" .Release.Namespace (print $generated "-ca"))) -}}
{{- /* An upgrade without --reuse-values loses the values that it does not repeat. */ -}}
{{- if and (has "--initial-auth-file=/etc/etcd/auth/auth.yaml" $installed.flags) (not .Values.auth.secretName) -}}
{{- fail (print "the running members have an auth file; keep auth.secretName, or " $choose) -}}
{{- else if and $installed.secretName $tls.clientCertAuth (not (has "--client-cert-auth" $installed.flags)) -}}
{{- fail (print "the running members accept clients without a certificate; keep tls.client.clientCertAuth=false, or " $choose) -}}
{{- else if or $tls.secretName $tls.issuerRef -}}
{{- else if and $installed.secretName (not (and $hasGeneratedCa (eq $installed.secretName $generated))) -}}
{{- fail (printf "a generated CA would replace that of the Secret %s; keep tls.client.secretName or tls.client.issuerRef, or %s" $installed.secretName $choose) -}}
{{- else if $installed.flags -}}
{{- $isEnabled = not (empty $installed.secretName) -}}
{{- else if .Values.auth.secretName -}}
{{- /* An uninstalled release leaves its generated certificates, and its clients use them. */ -}}
{{- $isEnabled = $hasGeneratedCa -}}
{{- else if or .Release.IsUpgrade (not $peer.enabled) $peer.secretName $peer.issuerRef -}}
{{- /*
`helm template` and Argo CD take every release for a new one. They cannot upgrade one with generated peer certificates,
but any other may be running.
*/ -}}
{{- fail $choose -}}
{{- end -}}
{{- end -}}
{{- if $isEnabled }}true{{ end -}}
{{- end -}}

{{/* The values of `tls.client`, as JSON, with true or false in place of `auto`. */}}
{{- define "stele.clientTlsValues" -}}
{{ set (deepCopy .Values.tls.client) "enabled" (not (empty (include "stele.clientTls" .))) | toJson }}
{{- end -}}

{{- define "stele.peerScheme" -}}{{ ternary "https" "http" .Values.tls.peer.enabled }}{{- end -}}
{{- define "stele.clientScheme" -}}{{ if include "stele.clientTls" . }}https{{ else }}http{{ end }}{{- end -}}

{{/* The peer URL of a pod. Takes a list of the root context and the pod's name. */}}
{{- define "stele.peerUrl" -}}
{{ include "stele.peerScheme" (first .) }}://{{ last . }}.{{ include "stele.domain" (first .) }}:2380
{{- end -}}

{{- define "stele.initialCluster" -}}
{{- $members := list -}}
{{- range until (int .Values.replicas) -}}
{{- $pod := printf "%s-%d" (include "stele.name" $) . -}}
{{- $members = append $members (printf "%s=%s" $pod (include "stele.peerUrl" (list $ $pod))) -}}
{{- end -}}
{{- join "," $members -}}
{{- end -}}

{{/* The member's flags, as a YAML list. The kubelet expands $(POD_NAME). */}}
{{- define "stele.flags" -}}
{{- $name := include "stele.name" . -}}
{{- $domain := include "stele.domain" . -}}
- --name=$(POD_NAME)
{{- /* Not the root of the volume, which may hold lost+found and belongs to root. */}}
- --data-dir=/var/lib/etcd/data
- --auto-join
- --initial-cluster={{ include "stele.initialCluster" . }}
- --initial-cluster-token={{ $name }}.{{ .Release.Namespace }}
- --initial-cluster-state={{ .Values.initialClusterState }}
- --initial-advertise-peer-urls={{ include "stele.peerUrl" (list . "$(POD_NAME)") }}
- --listen-peer-urls={{ include "stele.peerScheme" . }}://0.0.0.0:2380
- --advertise-client-urls={{ include "stele.clientScheme" . }}://$(POD_NAME).{{ $domain }}:2379
- --listen-client-urls={{ include "stele.clientScheme" . }}://0.0.0.0:2379
- --listen-metrics-urls=http://0.0.0.0:2381
{{- if .Values.tls.peer.enabled }}
- --peer-cert-file=/etc/etcd/peer/tls.crt
- --peer-key-file=/etc/etcd/peer/tls.key
- --peer-trusted-ca-file=/etc/etcd/peer/ca.crt
- --peer-client-cert-auth
{{- /*
Comparing a peer's address with DNS rejects new pods while records are cached, and all pods behind NAT or a proxy.
Require a certificate for this cluster's names instead. That is only as strict as the CA's control of those names.
*/}}
- --peer-skip-client-san-verification
- --peer-cert-allowed-hostname={{ $name }}-0.{{ $domain }}
{{- end }}
{{- if include "stele.clientTls" . }}
- --cert-file=/etc/etcd/server/tls.crt
- --key-file=/etc/etcd/server/tls.key
{{- if .Values.tls.client.clientCertAuth }}
- --trusted-ca-file=/etc/etcd/server/ca.crt
- --client-cert-auth
{{- end }}
{{- end }}
{{- if .Values.auth.secretName }}
- --initial-auth-file=/etc/etcd/auth/auth.yaml
{{- end }}
- --auto-compaction-mode={{ .Values.compaction.mode }}
- --auto-compaction-retention={{ include "stele.text" .Values.compaction.retention }}
{{- if .Values.autoDefrag }}
- --auto-defrag
{{- end }}
{{- with .Values.backup }}
{{- if .url }}
- {{ printf "--backup-url=%s" .url | quote }}
- --backup-interval={{ .interval }}
- --backup-retention={{ .retention }}
{{- with .encryptionRecipients }}
- {{ printf "--backup-encryption-recipient=%s" (join "," .) | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.auditLog.enabled }}
- --audit-log=stdout
{{- if .Values.auditLog.reads }}
- --audit-log-reads
{{- end }}
{{- with .Values.auditLog.excludeUsers }}
- {{ printf "--audit-log-exclude-users=%s" (join "," .) | quote }}
{{- end }}
{{- end }}
{{- if .Values.prefixLimits }}
- --prefix-limits-file=/etc/etcd/stele-prefix-limits/limits.yaml
{{- end }}
{{- if .Values.console.enabled }}
- --enable-console
{{- if .Values.console.edit }}
- --enable-console-edit
{{- end }}
{{- end }}
{{- if .Values.maintenance }}
- --maintenance-mode
{{- end }}
{{- range .Values.extraArgs }}
- {{ quote . }}
{{- end }}
{{- end -}}
