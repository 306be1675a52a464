{{- if .Values.shards -}}
# This job moves the data away from the shards that Helm is about to delete. If it fails, Helm changes nothing.
{{ include "kiwi.shardHook" (dict "root" . "name" "remove-shards" "events" "pre-upgrade,pre-rollback" "script" (include "kiwi.removeShardsScript" .)) }}
---
# This job adds the new shards. The balancer then gives them slots.
{{ include "kiwi.shardHook" (dict "root" . "name" "add-shards" "events" "post-install,post-upgrade,post-rollback" "script" (include "kiwi.addShardsScript" .)) }}
{{- end }}
