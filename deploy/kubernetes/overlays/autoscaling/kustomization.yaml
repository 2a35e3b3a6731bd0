# The base with autoscaling, for overlays that list this folder instead of ../../base.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mnemolog
resources: [../../base]
components: [../../components/autoscaling]
