apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mnemolog
labels:
  - pairs: {app.kubernetes.io/name: mnemolog}
    includeSelectors: true
    includeTemplates: true
resources:
  - namespace.yaml
  - service-account.yaml
  - topics.yaml
  - router.yaml
  - sequencer.yaml
  - projector.yaml
  - vectors.yaml
  - retention.yaml
  - extraction.yaml
  - gateway.yaml
  - service.yaml
  - disruption.yaml
  - network.yaml
# Settings shared by all processes. Override the addresses in an overlay. The ConfigMap name includes a hash, so a
# change restarts the pods. Create the `secrets` and `signing` secrets yourself (see ../../README.md). Only gateways use
# `signing`.
configMapGenerator:
  - name: settings
    literals:
      - MNEMOLOG_RUNTIME=kafka
      - MNEMOLOG_KAFKA=kafka-bootstrap.kafka.svc:9092
      - MNEMOLOG_PARTITIONS=16
      - MNEMOLOG_REDIS=redis://redis.redis.svc:6379/0
      - MNEMOLOG_QDRANT=http://qdrant.qdrant.svc:6333
      - MNEMOLOG_HOST=0.0.0.0
      - MNEMOLOG_LOG_FORMAT=json
      - MNEMOLOG_METRICS_TOKEN_FILE=/secrets/metrics-token
      - MNEMOLOG_HANDOVER_SECONDS=1800
