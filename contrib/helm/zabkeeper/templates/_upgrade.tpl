{{- /*
Refuses an upgrade that the running release would not survive, before Helm changes any object. `lookup` finds nothing
under `helm template`.
*/}}
{{- define "zabkeeper.validateUpgrade" -}}
{{- $name := include "zabkeeper.fullname" . }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- include "zabkeeper.validateFirstClaim" . }}
{{- if $statefulSet }}
{{- include "zabkeeper.validateTakeover" (list . $statefulSet) }}
{{- include "zabkeeper.validateVolumes" (list . $statefulSet) }}
{{- else }}
{{- /* Helm would delete such a StatefulSet, and the new one would form an empty ensemble on new claims. */}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $release := get (.metadata.annotations | default dict) "meta.helm.sh/release-name" }}
{{- $isServer := eq (dig "app.kubernetes.io/component" "" .spec.template.metadata.labels) "zookeeper" }}
{{- if and (eq $release $.Release.Name) (or $isServer $.Chart.IsRoot) }}
{{- fail (printf "this release runs the StatefulSet %s; set fullnameOverride to that name" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* The members follow the ConfigMap, even if `kubectl scale` has changed the StatefulSet. */}}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-zabkeeper")).data }}
{{- $lines := regexFindAll (printf "(?m)^server\\.\\d+=%s-\\d+\\.%s-headless\\..*$" $name $name) (get . "zoo.cfg") -1 }}
{{- /* While the present settings have not proved themselves, the upgrade may be their correction. */}}
{{- $status := $statefulSet.status | default dict }}
{{- if or (not $statefulSet) (and $status.readyReplicas (eq (int $status.updatedReplicas) (int $status.replicas))) }}
{{- include "zabkeeper.validateIdentity" (list $ (get . "zoo.cfg") $lines) }}
{{- end }}
{{- include "zabkeeper.validateShrinking" (list $ $statefulSet $lines) }}
{{- end }}
{{- end }}

{{- /* A single server would begin empty on another volume. */}}
{{- define "zabkeeper.validateFirstClaim" -}}
{{- $name := include "zabkeeper.fullname" . }}
{{- $persistence := .Values.persistence }}
{{- $new := and $persistence.enabled (tpl ($persistence.existingClaim | default (printf "data-%s-0" $name)) .) }}
{{- $pod := lookup "v1" "Pod" .Release.Namespace (print $name "-0") }}
{{- if and (eq (dig "status" "phase" "" $pod) "Running") (not $pod.metadata.deletionTimestamp) }}
{{- range $pod.spec.volumes }}
{{- if and (eq .name "data") .persistentVolumeClaim (ne .persistentVolumeClaim.claimName (toString $new)) }}
{{- fail (printf "the data is in the claim %s; restore persistence.enabled and persistence.existingClaim. To give it up, delete the StatefulSet and its pods first" .persistentVolumeClaim.claimName) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Takes a list of the context, the present zoo.cfg, and its lines for the pods. */}}
{{- define "zabkeeper.validateIdentity" -}}
{{- $root := first . }}
{{- $line := first (last .) }}
{{- if and $line (not (hasPrefix $line (include "zabkeeper.servers" $root))) }}
{{- fail (printf "the pods run as %s and so on, and other names would reach all of them at once; restore minServerId and clusterDomain" $line) }}
{{- end }}
{{- $pattern := "(?m)^[ \t]*dataDir\\b.*$" }}
{{- $old := regexFindAll $pattern (index . 1) -1 | last }}
{{- if ne $old (regexFindAll $pattern (include "zabkeeper.config" $root) -1 | last) }}
{{- fail (printf "the pods run with %s, and would find no data elsewhere; restore persistence.mountPath, persistence.dataDir and extraConfig" $old) }}
{{- end }}
{{- end }}

{{- /* Takes a list of the context and the running StatefulSet. */}}
{{- define "zabkeeper.validateTakeover" -}}
{{- $values := (first .).Values }}
{{- $spec := (last .).spec }}
{{- $old := int $spec.replicas }}
{{- $isOwn := hasKey ($spec.template.metadata.annotations | default dict) "checksum/zabkeeper" }}
{{- if and (not $isOwn) (not $spec.volumeClaimTemplates) (not $values.persistence.existingClaim) }}
{{- fail "ZooKeeper has no claims, so new pods would lose its data; see 'Switching a StatefulSet' in the manual" }}
{{- else if and (or (not $isOwn) $values.revert) $old (ne $old (int $values.replicaCount)) }}
{{- fail (printf "a takeover and the way back need the same servers; set replicaCount=%d" $old) }}
{{- end }}
{{- end }}

{{- /* Takes a list of the context and the running StatefulSet. */}}
{{- define "zabkeeper.validateVolumes" -}}
{{- $root := first . }}
{{- $statefulSet := last . }}
{{- /* With another path, the nodes would find no data, and form an empty ensemble. */}}
{{- $mountPath := "" }}
{{- range $statefulSet.spec.template.spec.containers }}{{ range .volumeMounts }}
{{- if eq .name "data" }}{{ $mountPath = .mountPath }}{{ end }}
{{- end }}{{ end }}
{{- if not $mountPath }}
{{- fail "ZooKeeper's claims are not named data-POD; see 'Switching a StatefulSet' in the manual" }}
{{- else if ne $mountPath $root.Values.persistence.mountPath }}
{{- fail (printf "the data is mounted at %s; set persistence.mountPath to that, and check persistence.dataDir" $mountPath) }}
{{- end }}
{{- /* Kubernetes would refuse this too, but only after Helm has changed the other objects. */}}
{{- $old := include "zabkeeper.describeClaims" $statefulSet.spec.volumeClaimTemplates }}
{{- $new := include "zabkeeper.describeClaims" (include "zabkeeper.claims" $root | fromYamlArray) }}
{{- if ne $old $new }}
{{- fail (printf "Kubernetes cannot change the claim templates from%s\nto%s\nRestore the values under persistence. To grow the volumes, enlarge the claims, run `kubectl delete statefulset %s --cascade=orphan`, which keeps the pods, and upgrade again" ($old | default " none") ($new | default " none") $statefulSet.metadata.name) }}
{{- end }}
{{- end }}

{{- /* Takes a list of claim templates. Kubernetes adds defaults and rewrites sizes, which the result leaves out. */}}
{{- define "zabkeeper.describeClaims" -}}
{{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15
  "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 }}
{{- range . }}
{{- $size := toString .spec.resources.requests.storage }}
{{- $unit := regexFind "[A-Za-z]*$" $size }}
{{- $fields := merge (pick .spec "accessModes" "storageClassName" "selector") (pick .metadata "labels" "annotations") }}
  {{ .metadata.name }}: {{ mulf (trimSuffix $unit $size) (get $factors $unit) | printf "%.0f" }} bytes, {{ toJson $fields }}
{{- end }}
{{- end }}

{{- /* Takes a list of the context, the running StatefulSet or an empty map, and the present lines of its pods. */}}
{{- define "zabkeeper.validateShrinking" -}}
{{- $root := first . }}
{{- $statefulSet := index . 1 }}
{{- $lines := last . }}
{{- $ready := dig "status" "readyReplicas" 0 $statefulSet | int }}
{{- $pods := dig "status" "replicas" 0 $statefulSet | int }}
{{- $new := int $root.Values.replicaCount }}
{{- if lt $new (len $lines) }}
{{- $running := max (len $lines) $pods }}
{{- if le (mul $new 2) $running }}
{{- $step := gt $running 2 | ternary (printf " Shrink in steps, first to %d." (add1 (div $running 2))) "" }}
{{- fail (printf "%d servers are no majority of %d.%s To get a single server, restore a backup into a new release. If the further pods have never started, use `helm rollback`" $new $running $step) }}
{{- end }}
{{- /* The surplus pods stop after a fixed time. Until the members have changed, all others must keep running. */}}
{{- $wanted := dig "spec" "replicas" 0 $statefulSet | int }}
{{- $isRolledOut := and (eq (dig "status" "updatedReplicas" 0 $statefulSet | int) $wanted)
  (eq (dig "status" "observedGeneration" 0 $statefulSet | int) (dig "metadata" "generation" 0 $statefulSet | int)) }}
{{- if not (and $isRolledOut (eq $pods $wanted) (eq $ready $wanted) (ge $wanted $new)) }}
{{- fail (printf "shrinking needs all pods ready and no rollout, or the ensemble could stop, but %d of %d are ready. Wait for `kubectl rollout status`, or repair the pods. If only surplus pods are down, run `kubectl scale statefulset %s --replicas %d` first" $ready (max $pods $wanted $new) (include "zabkeeper.fullname" $root) $new) }}
{{- end }}
{{- if ne (dig "metadata" "annotations" "checksum/pod" "" $statefulSet) (include "zabkeeper.pod" $root | sha256sum) }}
{{- fail (printf "this upgrade would restart pods while the ensemble shrinks, which could stop it. Upgrade with replicaCount=%d first, and shrink afterwards" $wanted) }}
{{- end }}
{{- end }}
{{- end }}
