#!/bin/sh
# Restore a backup from the volume of components/backups into empty topics, as in docs/kafka/recovery.md.
# Only sequencers and projectors run until the erasure list has been applied. If it fails, it can be run again.
# Without BACKUP, it starts the pod that mounts the volume, and lists the backups.
set -eu
overlay=${1:?usage: restore.sh OVERLAY [BACKUP]}
backup=${2:-}
namespace=
here=$(dirname "$(readlink -f "$0")")
. "$here/steps.sh"
. "$here/refusals.sh"

in_shell() { kube exec deployment/backup-shell -- "$@"; }

has_shell=$(query_overlay '{{if eq .metadata.name "backup-shell"}}yes{{end}}')
[ -n "$has_shell" ] || refuse "the overlay has no backup volume. Add ../../components/backups to its components."
check_autoscaled_topics

# The `restore` ConfigMap records the progress, and makes rollout.sh refuse to start the other roles.
progress=$(kube get configmap restore --ignore-not-found --output 'go-template={{.data.progress}}')
# The backup jobs must stop too, or they would save the incomplete log, or delete the backup that is being restored.
stopped="vectors,router,gateway,extraction,retention,backup"
[ -n "$progress" ] || stopped="sequencer,projector,$stopped"
running=$(kube get deployments,statefulsets,cronjobs,pods --selector "$component in ($stopped)" --output name)
[ -z "$running" ] || refuse "a restore needs all roles and backup jobs to be stopped. These commands stop them, and keep the backups:
  kubectl --namespace $namespace delete deployments,statefulsets,replicasets,cronjobs,jobs --selector '$component in ($stopped)'
  kubectl --namespace $namespace wait pods --selector '$component in ($stopped)' --for delete --timeout 35m"

# Applying the overlay scales the shell to zero, which also ends any command that an interrupted run left behind.
apply "$component notin (topics,backup,$roles)"  # codespell:ignore notin
shells=$(kube get pods --selector "$component=backup-shell" --output name)
[ -z "$shells" ] || kube delete pods --selector "$component=backup-shell"
kube scale deployment backup-shell --replicas 1
await backup-shell rollout status deployment/backup-shell

if ! in_shell test -f "/backups/$backup/manifest.json" -a -f /backups/erasures.jsonl 2>/dev/null; then
    echo "Name a complete backup as the second argument. The erasure list must be /backups/erasures.jsonl. The volume contains:"
    in_shell find /backups -maxdepth 2 '(' -name manifest.json -o -name erasures.jsonl ')' -print -o -name lost+found -prune
    [ -z "$backup" ] # Listing the backups is a success, but naming a wrong one is not.
    exit
fi

[ -n "$progress" ] || kube create configmap restore --from-literal progress=started
if [ "$progress" != "imported $backup" ]; then
    create_topics
    in_shell mnemolog audit import "/backups/$backup" --force # The erasure list is applied below.
    kube patch configmap restore --patch "{\"data\": {\"progress\": \"imported $backup\"}}"
fi

roll_out deployment/projector
roll_out statefulset/sequencer

attempts=1
until in_shell mnemolog erasures apply /backups/erasures.jsonl; do  # It fails while a projector is catching up.
    [ $attempts -lt 6 ] || { echo "restore.sh: the erasure list was not applied. Fix the cause, and run this script again." >&2; exit 1; }
    attempts=$((attempts + 1))
    sleep 10
done
in_shell mnemolog audit verify

kube delete configmap restore
exec "$here/rollout.sh" "$overlay" "$namespace"
