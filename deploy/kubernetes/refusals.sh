# The checks that rollout.sh and restore.sh make before they change anything. They use the functions in steps.sh.
# shellcheck shell=sh disable=SC2016,SC2154

check_no_restore() {
    unfinished=$(kube get configmap restore --ignore-not-found --output name)
    [ "$unfinished" != configmap/restore ] || refuse "a restore is unfinished, so gateways could serve erased data.
Run restore.sh again. To abandon the restore, point the overlay back at your previous log, and run:
  kubectl --namespace $namespace delete configmap restore"
}

check_autoscaled_topics() {
    prefix=$(query_overlay '{{if eq .kind "ConfigMap"}}{{with .data}}{{with .MNEMOLOG_TOPIC_PREFIX}}{{.}}{{"\n"}}{{end}}{{end}}{{end}}')
    [ -n "$prefix" ] || return 0
    names=$(query_overlay '{{if eq .kind "ScaledObject"}}{{range .spec.triggers}}{{if eq .type "kafka"}}{{with .metadata}}{{.topic}} {{.consumerGroup}} {{end}}{{end}}{{end}}{{end}}')
    for name in $names; do
        case $name in
        "$prefix"memory.* | "$prefix"mnemolog.*) ;;
        *memory.* | *mnemolog.*) refuse "an autoscaler watches $name, but MNEMOLOG_TOPIC_PREFIX is $prefix
Copy the replacements at the end of overlays/example/kustomization.yaml into your overlay, and run this script again." ;;
        esac
    done
}

check_snapshot_volumes() {
    existing=$(kube get statefulset sequencer --ignore-not-found --output name)
    [ -n "$existing" ] || return 0
    answer=$(kubectl apply --kustomize "$overlay" --selector "$component=sequencer" --dry-run=server 2>&1) && return
    case $answer in
    *"updates to statefulset spec"* | *volumeClaimTemplates*) ;;
    *) refuse "the cluster does not accept the overlay's sequencers: $answer" ;;
    esac
    refuse "the overlay changes the size of the snapshot volumes, or another immutable field of the sequencers.
Revert the change, or enlarge each claim and delete the StatefulSet, which leaves its pods and volumes in place:
  kubectl --namespace $namespace patch pvc data-sequencer-0 --patch '{\"spec\":{\"resources\":{\"requests\":{\"storage\":\"SIZE\"}}}}'
  kubectl --namespace $namespace delete statefulset sequencer --cascade=orphan
Then run this script again."
}

# For a pod spec, list the sources of MNEMOLOG_REDIS in ascending priority, followed by the line "end".
redis_sources='{{with index .containers 0}}'\
'{{range .envFrom}}{{if not .prefix}}'\
'{{with .configMapRef}}ConfigMap {{.name}} MNEMOLOG_REDIS{{end}}{{with .secretRef}}Secret {{.name}} MNEMOLOG_REDIS{{end}}'\
'{{"\n"}}{{end}}{{end}}'\
'{{range .env}}{{if eq .name "MNEMOLOG_REDIS"}}{{with .value}}value - {{.}}{{end}}{{with .valueFrom}}'\
'{{with .configMapKeyRef}}ConfigMap {{.name}} {{.key}}{{end}}{{with .secretKeyRef}}Secret {{.name}} {{.key}}{{end}}'\
'{{end}}{{"\n"}}{{end}}{{end}}'\
'{{end}}end{{"\n"}}'

# read_key overlay|cluster KIND NAME KEY: print a value of a ConfigMap or Secret. An overlay may refer to objects that
# only exist in the cluster.
read_key() {
    decode=
    [ "$2" != Secret ] || decode='| base64decode'
    template="{{with .data}}{{with index . \"$4\"}}{{. $decode}}{{end}}{{end}}"
    if [ "$1" = overlay ]; then
        plain="{{with .stringData}}{{with index . \"$4\"}}{{.}}{{end}}{{end}}"
        found=$(query_overlay "{{if eq .kind \"$2\"}}{{if eq .metadata.name \"$3\"}}={{if .stringData}}$plain{{else}}$template{{end}}{{end}}{{end}}") || return
        [ -z "$found" ] || { printf '%s' "${found#=}" && return; }
    fi
    kube get "$2" "$3" --ignore-not-found --output "go-template=$template"
}

# Reduce a URL to host:port/database. Credentials and options do not identify a store, and must not be printed.
identify_redis() {
    address=$(printf '%s\n' "$1" | sed -E 's/([?&])password=[^&]*/\1/g; s#^[a-z]+://(.*@)?##')
    database=$(printf '%s\n' "$address" | sed -nE 's/.*[?&]db=([0-9]+).*/\1/p')
    address=${address%%\?*}
    server=${address%%/*}
    path=${address#"$server"}
    case ${server##*]} in *:*) ;; *) server=$server:6379 ;; esac
    database=${database:-${path#/}}
    printf '%s\n' "$server/${database:-0}" | tr '[:upper:]' '[:lower:]'
}

# list_redis overlay|cluster: read the output of `redis_sources`, and print the Redis of each pod spec.
list_redis() {
    url=
    while read -r kind name key; do
        case $kind in
        ConfigMap | Secret) value=$(read_key "$1" "$kind" "$name" "$key" </dev/null) || return ;;
        value) value=$key ;;
        end) identify_redis "${url:-redis://127.0.0.1}" && url= && continue ;;
        *) continue ;;
        esac
        url=${value:-$url}
    done
}

# Projectors move first, so the old gateways would read from a store that is no longer updated. Pods are checked as well
# as the Deployment, because a stopping pod still answers requests.
check_same_redis() {
    pod='{{if eq .kind "Pod"}}{{if ne .status.phase "Succeeded"}}{{if ne .status.phase "Failed"}}'"{{with .spec}}$redis_sources{{end}}"'{{end}}{{end}}'
    deployment="{{else if .spec.replicas}}{{with .spec.template.spec}}$redis_sources{{end}}{{end}}"
    sources=$(kube get pods,deployments --selector "$component=gateway" --output "go-template={{range .items}}$pod$deployment{{end}}")
    current=$(printf '%s\n' "$sources" | list_redis cluster)
    [ -n "$current" ] || return 0

    sources=$(query_overlay '{{if eq .kind "Deployment"}}{{if eq .metadata.name "gateway"}}'"{{with .spec.template.spec}}$redis_sources{{end}}"'{{end}}{{end}}')
    wanted=$(printf '%s\n' "$sources" | list_redis overlay)
    other=$(printf '%s\n' "$current" | grep -vxF "$wanted" | head -n 1)
    [ -z "$other" ] || refuse "the overlay changes MNEMOLOG_REDIS from $other to $wanted while gateways are running.
Those gateways would time out on writes and serve outdated reads. Revert the change, or stop the gateways:
  kubectl --namespace $namespace scale deployment gateway --replicas 0
  kubectl --namespace $namespace wait pods --selector $component=gateway --for delete --timeout 2m
Then run this script again. It restarts the gateways once the views are built."
}
