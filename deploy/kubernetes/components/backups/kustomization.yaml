# The backups that docs/kafka/recovery.md describes. restore.sh restores them.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [volume.yaml, backup.yaml, erasure-list.yaml, expiry.yaml, shell.yaml]
