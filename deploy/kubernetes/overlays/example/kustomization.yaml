# Copy this folder, and set your registry, servers and replica counts. deploy/README.md lists the steps.
#
# This example uses TLS and authentication. Remove any settings and secret files that your servers do not need.
# Run `mnemolog config check` with the same settings to find conflicts.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mnemolog
resources: [../../base]
components:  # optional; see deploy/README.md
  # - ../../components/backups
  # - ../../components/autoscaling
images:
  - {name: mnemolog, newName: registry.example.com/mnemolog, newTag: 0.14.0-light}
replicas:
  - {name: gateway, count: 3}
  # With autoscaling, rollout.sh ignores this count. Remove it if you deploy with another tool, which would apply it.
  - {name: sequencer, count: 3}
configMapGenerator:
  - name: settings
    behavior: merge
    literals:
      - MNEMOLOG_KAFKA=kafka-1.example.com:9092,kafka-2.example.com:9092,kafka-3.example.com:9092
      - MNEMOLOG_KAFKA_TLS=true
      - MNEMOLOG_KAFKA_CA=/secrets/ca.pem
      - MNEMOLOG_KAFKA_SASL=SCRAM-SHA-512
      - MNEMOLOG_KAFKA_USER=mnemolog
      - MNEMOLOG_KAFKA_PASSWORD_FILE=/secrets/kafka-password
      - MNEMOLOG_TOPIC_PREFIX=  # Keep this line even if it is empty, because the replacements below read it.
      - MNEMOLOG_PARTITIONS=64
      - MNEMOLOG_REDIS=rediss://redis.example.com:6379/0
      - MNEMOLOG_REDIS_CA=/secrets/ca.pem
      - MNEMOLOG_REDIS_USER=mnemolog
      - MNEMOLOG_REDIS_PASSWORD_FILE=/secrets/redis-password
      - MNEMOLOG_QDRANT=https://qdrant.example.com:6333
      - MNEMOLOG_QDRANT_REPLICAS=3
      - MNEMOLOG_QDRANT_CA=/secrets/ca.pem
      - MNEMOLOG_QDRANT_KEY_FILE=/secrets/qdrant-key
secretGenerator:
  - name: secrets
    files: [metrics-token, ca.pem, kafka-password, redis-password, qdrant-key]
  - name: signing  # this key can impersonate any client, so only gateways receive it
    files: [token-key]
patches:  # Uncomment the first two if your managed services need them.
  # Options for Confluent Cloud (see docs/kafka/setup.md for other services). Without them, the job fails and rollout.sh
  # stops.
  # - target: {kind: Job, name: topics}
  #   patch: |
  #     - op: replace
  #       path: /spec/template/spec/containers/0/args
  #       value: [mnemolog, topics, create, --replication, "3",
  #               --accept, compression.type, --accept, min.cleanable.dirty.ratio]
  # Opens ports that the base policy blocks. Aiven assigns each service its own five-digit port.
  # - target: {kind: NetworkPolicy, name: servers}
  #   patch: |
  #     - op: add
  #       path: /spec/egress/-
  #       value:
  #         ports:
  #           - {protocol: TCP, port: 6378}  # Memorystore with TLS
  #           - {protocol: TCP, port: 10000}  # Azure Managed Redis
  #           - {protocol: TCP, port: 8500, endPort: 8599}  # Azure's cluster nodes
  #           - {protocol: TCP, port: 443}  # Kafka login tokens (AWS STS for MSK IAM, or OAuth2)
  # The remaining patches only apply with autoscaling. They give KEDA the same access to Kafka as the settings above.
  - target: {kind: TriggerAuthentication, name: mnemolog-kafka}
    patch: |
      - op: replace
        path: /spec
        value:
          env:
            - {parameter: username, name: MNEMOLOG_KAFKA_USER}
          secretTargetRef:
            - {parameter: password, name: secrets, key: kafka-password}
            - {parameter: ca, name: secrets, key: ca.pem}
  - target: {kind: ScaledObject}
    patch: |
      - {op: add, path: /spec/triggers/0/metadata/tls, value: enable}
      - {op: add, path: /spec/triggers/0/metadata/sasl, value: scram_sha512}
  - target: {kind: ScaledObject, name: projector|sequencer}
    patch: |
      - {op: add, path: /spec/triggers/1/metadata/tls, value: enable}
      - {op: add, path: /spec/triggers/1/metadata/sasl, value: scram_sha512}
replacements:  # With autoscaling, these add MNEMOLOG_TOPIC_PREFIX to the topics and consumer groups that KEDA watches.
  - source: {kind: ConfigMap, name: settings, fieldPath: data.MNEMOLOG_TOPIC_PREFIX}
    targets:
      - select: {kind: ScaledObject}
        fieldPaths: [spec.triggers.*.metadata.topic]
        options: {delimiter: memory., index: 0}
      - select: {kind: ScaledObject}
        fieldPaths: [spec.triggers.*.metadata.consumerGroup]
        options: {delimiter: mnemolog., index: 0}
