#!/bin/sh
# Install or update an overlay, one role at a time, so that readers understand what new sequencers write.
# It stops at the first role that does not become ready, and can be run again.
set -eu
overlay=${1:?usage: rollout.sh OVERLAY [NAMESPACE]}
namespace=${2:-mnemolog}
component=app.kubernetes.io/component

apply() { kubectl apply --kustomize "$overlay" --selector "$1"; }

apply "!$component"  # settings, secrets, policies

kubectl --namespace "$namespace" delete job topics --ignore-not-found  # a job cannot be given a new image
apply "$component=topics"
kubectl --namespace "$namespace" wait job/topics --for condition=complete --timeout 10m

for role in deployment/projector deployment/vectors deployment/gateway statefulset/sequencer \
    deployment/router deployment/retention deployment/extraction; do
    apply "$component=${role#*/}"
    kubectl --namespace "$namespace" rollout status "$role"
    if [ "$role" = statefulset/sequencer ]; then
        kubectl --namespace "$namespace" delete deployment sequencer --ignore-not-found  # of earlier releases
    fi
done
