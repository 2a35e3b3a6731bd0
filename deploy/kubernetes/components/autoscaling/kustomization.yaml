# Scales projectors, sequencers and routers by the lag of their consumer groups. It needs KEDA (https://keda.sh).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [scalers.yaml]
configurations: [references.yaml]
patches:  # remove the replica counts, because KEDA manages them
  - target: {name: projector|sequencer|router, kind: Deployment|StatefulSet}
    patch: '[{"op": "remove", "path": "/spec/replicas"}]'
