# The steps that rollout.sh and restore.sh share. Set `overlay` and `namespace` (which may be empty) before sourcing.
# shellcheck shell=sh disable=SC2016,SC2154
component=app.kubernetes.io/component
roles=projector,vectors,sequencer,router,gateway,extraction,retention
explain_seconds=${EXPLAIN_SECONDS:-30}  # how long a step may take before its pods are shown

kube() { kubectl --namespace "$namespace" "$@"; }
apply() { kubectl apply --kustomize "$overlay" --selector "$1"; }
refuse() {
    printf '%s\n' "${0##*/}: $1" "Nothing was changed." >&2
    exit 1
}

# Fill in a Go template for each object of the overlay, without contacting the cluster. Only kubectl's commands that
# edit objects can do that, so this adds an annotation, which is discarded.
query_overlay() {
    printf '%s\n' "$manifests" | kubectl annotate --local --filename - unused=true --output "go-template=$1"
}

manifests=$(kubectl kustomize "$overlay")
if [ -z "$namespace" ]; then
    namespace=$(query_overlay '{{if eq .kind "StatefulSet"}}{{if eq .metadata.name "sequencer"}}{{or .metadata.namespace ""}}{{end}}{{end}}')
    case $namespace in '' | *[!a-z0-9-]*) namespace=mnemolog ;; esac
fi

# The workloads that have an autoscaler, in the overlay or in the cluster.
planned=$(query_overlay '{{with .spec}}{{with .scaleTargetRef}}{{.name}}{{"\n"}}{{end}}{{end}}')
targets=$(kube get horizontalpodautoscalers --output 'go-template={{range .items}}{{.spec.scaleTargetRef.name}}{{"\n"}}{{end}}')

# Print the pods of a component, the cluster's warnings about them, and the ends of their logs.
explain() {
    kube get pods --selector "$component=$1" || true
    kube get events --field-selector type=Warning --sort-by .lastTimestamp | grep -E "/(data-)?$1" | tail -n 5 || true
    kube logs --selector "$component=$1" --prefix --tail 5 --ignore-errors || true
}

# await COMPONENT ARGUMENT...: run a kubectl command that waits. Explain the wait while it lasts, and if it fails.
await() {
    awaited=$1
    shift
    (
        seconds=0 next=$explain_seconds
        while sleep 1 >/dev/null 2>&1 && kill -0 $$ 2>/dev/null; do  # also ends if the script is interrupted
            seconds=$((seconds + 1))
            [ $seconds -ge $next ] || continue
            echo "Still waiting for $awaited after $seconds seconds:"
            explain "$awaited"
            next=$((seconds + (seconds < 300 ? seconds : 300)))
        done
    ) >&2 &
    reporter=$! status=0
    kube "$@" || status=$?
    kill $reporter 2>/dev/null || true
    wait $reporter 2>/dev/null || true
    [ $status = 0 ] && return
    {
        explain "$awaited"
        echo "${0##*/}: $awaited did not become ready. Fix the cause shown above, and run this script again."
    } >&2
    exit $status
}

create_topics() {
    kube delete job topics --ignore-not-found  # a job's image cannot be changed
    apply "$component=topics"
    await topics wait job/topics --for condition=complete --timeout 10m
}

# roll_out KIND/ROLE: update one role, and wait until its pods are ready.
roll_out() {
    role=${1#*/}
    if printf '%s\n' "$targets" "$planned" | grep -qx "$role"; then
        apply_autoscaled "$1"
    else
        apply "$component=$role"
    fi
    await "$role" rollout status "$1"
}

# Apply a role without changing the replica count that its autoscaler chose.
apply_autoscaled() {
    count=$(kube get "$1" --ignore-not-found --output 'go-template={{.spec.replicas}}')
    case $count in
    '')  # This is an installation, or the workload was deleted in order to replace it, and its pods still run.
        pods=$(kube get pods --selector "$component=$role" --output name)
        count=$(printf '%s' "$pods" | grep -c .) || count=1
        ;;
    0) count=1 ;;  # An autoscaler does not restart a role that was stopped by hand.
    *)
        count=
        # If the previous manifest had a count and the new one has none, kubectl would reset the count to one.
        previous=$(kube apply view-last-applied "$1")
        printf '%s\n' "$previous" | sed '/^  replicas:/d' | kube apply set-last-applied --filename - >/dev/null
        ;;
    esac
    # Kustomize prints the keys in alphabetical order, so an object's kind and name precede its spec.
    printf '%s\n' "$manifests" | awk -v target="$1" -v count="$count" '
        /^kind: / { kind = tolower($2); name = "" }
        /^  name: / && name == "" { name = $2 }
        /^---/ { kind = "" }
        (kind "/" name) == target && /^  replicas:/ { next }
        { print }
        (kind "/" name) == target && /^spec:/ && count != "" { print "  replicas: " count }
    ' | kubectl apply --filename - --selector "$component=$role"
}
