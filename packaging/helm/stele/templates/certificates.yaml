{{- /* A Secret that outlives the release, like the volumes. Takes root, name, data and optionally names. */}}
{{- define "stele.tlsSecret" }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels: {{- include "stele.labels" .root | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    {{- with .names }}
    stele/dns-names: {{ join "," . | quote }}
    {{- end }}
data: {{- toYaml .data | nindent 2 }}
{{- end }}

{{- /* A certificate that is reissued only if its CA or its names change. Takes root, name, names, ips and ca. */}}
{{- define "stele.certificate" }}
{{- $old := lookup "v1" "Secret" .root.Release.Namespace .name }}
{{- $data := $old.data }}
{{- $sameCa := eq (dig "data" "ca.crt" "" $old) (b64enc .ca.Cert) }}
{{- $sameNames := eq (dig "metadata" "annotations" "stele/dns-names" "" $old) (join "," .names) }}
{{- if not (and $sameCa $sameNames) }}
{{- $new := genSignedCert .name .ips .names 3650 .ca }}
{{- $data = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) "ca.crt" (b64enc .ca.Cert) }}
{{- end }}
{{- include "stele.tlsSecret" (dict "root" .root "name" .name "names" .names "data" $data) }}
{{- end }}

{{- $name := include "stele.name" . }}
{{- /* The wildcard covers every future replica. */}}
{{- $pods := printf "*.%s" (include "stele.domain" .) }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $qualified := printf "%s.svc.%s" $service .Values.clusterDomain }}
{{- $names := list $pods $name $service (printf "%s.svc" $service) $qualified "localhost" }}
{{- $members := printf "*.%s-members.%s" $name .Release.Namespace }}
{{- $names = concat $names (list $members (printf "%s.svc" $members)) .Values.tls.client.extraDnsNames }}
{{- $peer := dict "role" "peer" "tls" .Values.tls.peer "names" (list $pods) "ips" list }}
{{- $server := dict "role" "server" "tls" (include "stele.clientTlsValues" . | fromJson) "names" $names "ips" (list "127.0.0.1") }}

{{- /* Peers and clients have separate CAs, because the peer port checks no roles. */}}
{{- range list $peer $server }}
{{- $secret := printf "%s-%s" $name .role }}
{{- if and .tls.secretName .tls.issuerRef }}
{{- fail "set either secretName or issuerRef for a certificate, not both" }}
{{- else if and (not .tls.enabled) (or .tls.secretName .tls.issuerRef) }}
{{- fail "secretName and issuerRef have no effect unless you also set enabled" }}
{{- else if or (not .tls.enabled) .tls.secretName }}
{{- else if .tls.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $secret }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "stele.labels" $ | nindent 4 }}
spec:
  secretName: {{ $secret }}
  issuerRef: {{ toJson .tls.issuerRef }}
  commonName: {{ $secret }}
  dnsNames: {{ toJson .names }}
  {{- with .ips }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: [digital signature, key encipherment, server auth, client auth]
{{- else }}
{{- $caName := printf "%s-ca" $secret }}
{{- $ca := dict }}
{{- with (lookup "v1" "Secret" $.Release.Namespace $caName).data }}
{{- $ca = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- else }}
{{- $ca = genCA $caName 3650 }}
{{- end }}
{{- $caData := dict "tls.crt" (b64enc $ca.Cert) "tls.key" (b64enc $ca.Key) }}
{{- include "stele.tlsSecret" (dict "root" $ "name" $caName "data" $caData) }}
{{- include "stele.certificate" (dict "root" $ "name" $secret "names" .names "ips" .ips "ca" $ca) }}
{{- if eq .role "server" }}
{{- include "stele.certificate" (dict "root" $ "name" (printf "%s-client" $name) "names" list "ips" list "ca" $ca) }}
{{- end }}
{{- end }}
{{- end }}
