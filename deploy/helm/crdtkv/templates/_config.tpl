{{/* The namespaces of the data centers whose nodes are pods, by their hosts, as a flow sequence. */}}
{{- define "crdtkv.namespaces" -}}
{{- $found := list -}}
{{- range (fromYaml .Values.config).datacenters -}}
  {{- $host := (first .nodes).host | default "" -}}
  {{- if regexMatch "^[^.]+\\.nodes\\.[^.]+\\.svc(\\.|$)" $host -}}
    {{- $found = append $found (index (splitList "." $host) 2) -}}
  {{- end -}}
{{- end -}}
[{{ $found | uniq | sortAlpha | join ", " }}]
{{- end -}}

{{/* Fails unless the configuration describes the pods of this release. Yields the bounds of the ring, as YAML. */}}
{{- define "crdtkv.bounds" -}}
{{- $name := required "datacenter is required: pass the file of `crdtkv provision --helm-values` with -f" .Values.datacenter -}}
{{- $config := fromYaml .Values.config -}}
{{- $own := get ($config.datacenters | default dict) $name -}}
{{- if not $own -}}
  {{- fail (printf "config must be a datacenters.yaml that lists %s" $name) -}}
{{- end -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]*[a-z0-9])?$" $name) | or (eq $name "nats") -}}
  {{- fail "datacenter must be a lowercase DNS label other than nats: it names the StatefulSet" -}}
{{- end -}}
{{- if ne (dig "security" "certificates" "" $config) "/etc/crdtkv-certificates" -}}
  {{- fail "config: security.certificates must be /etc/crdtkv-certificates" -}}
{{- end -}}
{{- $first := 0 -}}
{{- range $ordinal, $node := $own.nodes -}}
  {{- $pod := printf "%s-%d" $name $ordinal -}}
  {{- $host := printf "%s.nodes.%s.svc" $pod $.Release.Namespace -}}
  {{- $isPod := and (eq $node.name $pod) (hasPrefix (print $host ".") (print $node.host ".")) -}}
  {{- if not (and $isPod (eq (int $node.port) 7400) (eq (int $node.http_port) 7480)) -}}
    {{- fail (printf "config: in the namespace %s, node %d of %s must be { name: %s, host: %s.cluster.local, port: 7400, http_port: 7480 }" $.Release.Namespace $ordinal $name $pod $host) -}}
  {{- end -}}
  {{- if not $node.spare -}}
    {{- if ne $first $ordinal -}}
      {{- fail (printf "config: %s must be a spare, because it follows one" $pod) -}}
    {{- end -}}
    {{- $first = add1 $first | int -}}
  {{- end -}}
{{- end -}}
{{- $nodes := .Values.nodes | default $first | int -}}
{{- $least := .Values.minNodes | default $nodes | int -}}
{{- $most := .Values.maxNodes | default (max $nodes $least) | int -}}
{{- $replicas := min $first ($own.replication_factor | default 3) | int -}}
{{- if gt $most (len $own.nodes) -}}
  {{- fail (printf "%d nodes are requested, but config lists %d in %s: add spares, and run `crdtkv provision` again" $most (len $own.nodes) $name) -}}
{{- else if and .Values.nodes (or (lt $nodes $least) (gt $nodes $most)) -}}
  {{- fail (printf "nodes (%d) contradicts minNodes or maxNodes: set either a fixed size or the bounds" $nodes) -}}
{{- else if gt $least $most -}}
  {{- fail (printf "minNodes (%d) must not exceed maxNodes (%d)" $least $most) -}}
{{- else if lt $least $replicas -}}
  {{- fail (printf "%s needs at least %d nodes, one for each replica" $name $replicas) -}}
{{- end -}}
{ first: {{ $first }}, least: {{ $least }}, most: {{ $most }} }
{{- end -}}
