{{/* Refuses those of Bitnami's values that concern security, network access or data, and that the chart cannot obey. */}}
{{- $name := include "quorate.name" . }}
{{- $namespace := .Release.Namespace }}

{{- /* Bitnami's older charts let Helm delete the claim with the snapshots as soon as the release no longer lists it. */}}
{{- $claim := print $name "-snapshotter" }}
{{- $shortClaim := trunc 63 $claim | trimSuffix "-" }}
{{- $keep := printf "kubectl -n %s annotate --overwrite pvc %%s helm.sh/resource-policy=keep" $namespace }}
{{- if or (include "quorate.on" (list . "disasterRecovery.enabled")) (include "quorate.on" (list . "startFromSnapshot.enabled")) }}
{{- fail (printf "disasterRecovery and startFromSnapshot are not supported. If the release has a claim with snapshots, first keep Helm from deleting it:\n\n  %s\n\nThen turn both values off, and set backup.url. See \"Backups\" in docs/deploy/helm.md." (printf $keep $shortClaim)) }}
{{- end }}
{{- range list $claim $shortClaim | uniq }}
{{- $annotations := lookup "v1" "PersistentVolumeClaim" $namespace . | dig "metadata" "annotations" dict }}
{{- if and (eq (get $annotations "meta.helm.sh/release-name") $.Release.Name) (ne (get $annotations "helm.sh/resource-policy") "keep") }}
{{- fail (printf "Helm would delete the claim %s, which holds the snapshots of disasterRecovery. To keep it, run:\n\n  %s\n\nThen repeat this Helm command." . (printf $keep .)) }}
{{- end }}
{{- end }}

{{- if or .Values.configuration .Values.existingConfigmap .Values.command .Values.args }}
{{- fail "configuration, existingConfigmap, command and args are not supported. Give the settings as ETCD_* variables in extraEnvVars." }}
{{- end }}
{{- if .Values.lifecycleHooks }}
{{- fail "lifecycleHooks is not supported, because the members manage their own membership. Remove the value." }}
{{- end }}
{{- if ne (.Values.namespaceOverride | default $namespace) $namespace }}
{{- fail (printf "namespaceOverride is not supported: the members would start in %s, without their volumes. Install the release in the namespace %s." $namespace .Values.namespaceOverride) }}
{{- end }}
{{- if eq (toString .Values.initialClusterState) "existing" }}
{{- fail "initialClusterState=existing is not supported. Members join a running cluster on their own, and form a new one if all volumes are empty. Remove the value, and set backup.url if they must restore a backup instead." }}
{{- end }}
{{- if include "quorate.on" (list . "persistentVolumeClaimRetentionPolicy.enabled") }}
{{- if eq (toString .Values.persistentVolumeClaimRetentionPolicy.whenScaled) "Delete" }}
{{- fail "persistentVolumeClaimRetentionPolicy.whenScaled=Delete is not supported, because scaling down would delete the data of members that still vote. Set it to Retain." }}
{{- end }}
{{- end }}
{{- if and (include "quorate.on" (list . "defrag.enabled")) (not (include "quorate.on" (list . "autopilot.enabled"))) }}
{{- fail "defrag.enabled needs autopilot.enabled, because the chart has no defragmentation job. Turn the autopilot on, or defrag off." }}
{{- end }}
{{- if and (include "quorate.volumePermissions" .) (include "quorate.platformAssignsIds" .) }}
{{- fail "volumePermissions.enabled needs a fixed user ID, but OpenShift assigns the IDs. Turn it off, or set global.compatibility.openshift.adaptSecurityContext=disabled." }}
{{- end }}

{{- if include "quorate.on" (list . "auth.token.enabled") }}
{{- if and (eq (toString .Values.auth.token.type) "jwt") (not (include "quorate.tokenSecret" .)) }}
{{- fail "auth.token.type is jwt, but the chart generates no key. Name a Secret with the key in auth.token.privateKey.existingSecret, or set auth.token.type=simple." }}
{{- end }}
{{- end }}
{{- if and (include "quorate.on" (list . "auth.peer.enableAuthentication")) (not (include "quorate.tls" . | fromYaml).peer.verify) }}
{{- fail "auth.peer.enableAuthentication needs TLS with a CA. Set tls.existingSecret or tls.certManager.enabled, or turn the value off." }}
{{- end }}

{{- $ports := dict "client" "2379" "peer" "2380" }}
{{- if include "quorate.on" (list . "metrics.useSeparateEndpoint") }}{{ $_ := set $ports "metrics" "2381" }}{{ end }}
{{- range $port, $number := $ports }}
{{- if ne (get ($.Values.containerPorts | default dict) $port | default $number | toString) $number }}
{{- fail (printf "containerPorts.%s must be %s, because the pods' ports are fixed. Remove the value. To change a port of the Service, use service.ports." $port $number) }}
{{- end }}
{{- end }}
{{- with .Values.service }}
{{- $nodePort := and (ne .type "ClusterIP") (or .nodePorts.peer .nodePorts.peerPort) }}
{{- if or $nodePort (ne (coalesce .peerPort .ports.peer 2380 | toString) "2380") }}
{{- fail "service.ports.peer and service.nodePorts.peer are not supported, nor are their aliases named peerPort. Only the headless Service has the peer port. Remove these values." }}
{{- end }}
{{- end }}
{{- with .Values.networkPolicy }}
{{- $restricted := and (include "quorate.on" (list $ "networkPolicy.enabled")) (not (include "quorate.on" (list $ "networkPolicy.allowExternal"))) }}
{{- if and $restricted .ingressNSPodMatchLabels (not .ingressNSMatchLabels) }}
{{- fail "networkPolicy.ingressNSPodMatchLabels selects pods in other namespaces. Select those namespaces with networkPolicy.ingressNSMatchLabels." }}
{{- end }}
{{- end }}
