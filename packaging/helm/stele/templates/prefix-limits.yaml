{{- with .Values.prefixLimits }}
{{- /*
A running member ignores an invalid file, but does not start with one, so the next restart would reveal the mistake.
These are the member's checks that the schema cannot express.
*/}}
{{- $seen := dict }}
{{- range .limits }}
{{- $rule := printf "prefix %q with depth %d" .prefix (int .depth) }}
{{- if hasKey $seen $rule }}
{{- fail (printf "prefixLimits has two rules for the %s" $rule) }}
{{- end }}
{{- $_ := set $seen $rule true }}
{{- $isExempt := eq (.mode | default $.Values.prefixLimits.mode | default "enforce") "exempt" }}
{{- if eq $isExempt (or (hasKey . "max-keys") (hasKey . "max-bytes")) }}
{{- fail (printf "prefixLimits: for the %s, set max-keys or max-bytes, or else the mode exempt" $rule) }}
{{- end }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "stele.name" $ }}-prefix-limits
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "stele.labels" $ | nindent 4 }}
data:
  limits.yaml: | {{- toYaml . | nindent 4 }}
{{- end }}
